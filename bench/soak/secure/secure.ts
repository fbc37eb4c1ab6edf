/**
 * Measures whether the processes of a secure edge and a worker host stop growing, under traffic, deploys
 * and preview apps. The hosts go through reloads, rollbacks and thread crashes early in the run. Those
 * discard heaps, which would hide a leak, so only the undisturbed second half is evaluated.
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { appendFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { LocalCluster, sleep } from "../../support/local-cluster.ts";
import { type BenchContext, type FigureSpec, rounded, type Sample } from "../../support/measure.ts";
import { Churn } from "../churn.ts";
import { type Pace, SMALL_CACHE, TOLERANT_PROXY, hostConfig } from "../platform.ts";
import { SoakTraffic } from "../traffic.ts";
import { GROWTH_MAX, growthOf, type MemoryReading } from "./growth.ts";
import { ProbedHost } from "./probed-host.ts";
import { Releases } from "./releases.ts";

export const SECURE_FIGURES: readonly FigureSpec[] = [
  { name: "processes that do not level off", unit: "", target: { atMost: 0 } },
  { name: "largest growth of live heaps", unit: "MiB/h", target: { atMost: GROWTH_MAX.heaps } },
  {
    name: "largest growth of anonymous memory",
    unit: "MiB/h",
    target: { atMost: GROWTH_MAX.anonymous },
  },
  ...["reloads", "rollbacks", "replaced threads", "deploys", "preview apps", "API apps"]
    .concat("edits", "failed steps", "requests", "failed requests")
    .map((name) => ({ name, unit: "" })),
];

/** Runs a step and counts it under `figure`. A failure is counted too, and does not end the run. */
type Attempt = (figure: string, step: () => Promise<unknown>) => Promise<void>;

export async function* soakSecureHosts(context: BenchContext, pace: Pace): AsyncIterable<Sample> {
  const { edge, worker, httpPort, httpsPort, ca } = await startHosts(context);
  const notAfterMs = Date.now() + 365 * 86_400_000;
  const issuer = await makeCustomCertificate({ subject: "CN=Soak CA", caDepth: 0, notAfterMs });
  const churns = { near: new Churn({ edge: worker, issuer }), far: new Churn({ edge, issuer }) };
  const releases = new Releases(worker, httpPort);
  for (const churn of Object.values(churns)) await churn.start();
  const { results } = context.stack.use(
    new SoakTraffic({
      httpPort,
      httpsPort,
      farPort: httpPort,
      ca: `${ca}\n${issuer.pem}`,
      liveApp: (host, share) => churns[host].liveApp(share),
      speed: pace.speed / 2,
    }),
  );
  for (;;) {
    const counts: Record<string, number> = { "failed steps": 0 };
    const attempt: Attempt = async (figure, step) => {
      const counted = await step().then(
        () => figure,
        (error: unknown) => (context.note(`${figure}: ${errorText(error)}`), "failed steps"),
      );
      counts[counted] = (counts[counted] ?? 0) + 1;
    };
    const endMs = performance.now() + pace.minutes * MINUTE_MS;
    const repeat = async (periodMs: number, ...step: Parameters<Attempt>): Promise<void> => {
      while (performance.now() < endMs)
        await Promise.all([attempt(...step), sleep(periodMs / pace.speed)]);
    };
    const [readings] = await Promise.all([
      watch([edge, worker], { ...pace, counts, results }, context),
      disturb({ edge, worker, attempt }, pace),
      ...[edge, worker].map((host) => fillHistory(host, attempt, pace)),
      repeat(6_000, "preview apps", () => releases.replacePreview()),
      repeat(20_000, "deploys", () => releases.deployByCommand()),
      repeat(20_000, "deploys", () => releases.deployByEdit()),
      repeat(10_000, "API apps", () => churns.near.step()),
      repeat(30_000, "API apps", () => churns.far.step()),
    ]);
    const requests = results.values().reduce((total, count) => total + count, 0);
    const failed = requests - (results.get("200") ?? 0);
    yield { ...evaluate(readings, context.note), ...counts, requests, "failed requests": failed };
  }
}

/** The edge is named `far` and the worker `near`, because `SoakTraffic` favours the apps of `near`. */
async function startHosts(context: BenchContext) {
  const { folder } = await LocalCluster.create(context);
  context.progress(`the hosts' logs and probes are in ${folder}`);
  const edge = context.stack.use(new ProbedHost("far", folder));
  const worker = context.stack.use(new ProbedHost("near", folder));
  const [httpPort = 0, httpsPort = 0, signerPort, caPort] = await freePorts(4);
  const flags = Object.entries({
    "proxy.http": `127.0.0.1:${httpPort}`,
    "proxy.tls.addr": `127.0.0.1:${httpsPort}`,
    "signer.addr": `127.0.0.1:${signerPort}`,
    // The edge must not contact a public CA.
    "acme.directory": `https://127.0.0.1:${caPort}/directory`,
    "acme.default_tls": "off",
  }).map(([key, value]) => `--set=${key}=${value}`);
  const { replica, watchdog } = hostConfig("");
  const keys = { watchdog, "replica.tombstone_retention_secs": replica.tombstone_retention_secs };
  const proxy = Object.entries({
    ...TOLERANT_PROXY,
    threads: 2,
    "tls.redirect_http": false,
    "tls.certificates": [
      { cert_file: join(folder, "server.pem"), key_file: join(folder, "server.key") },
    ],
  }).map(([key, value]) => [`proxy.${key}`, value] as const);
  const edgeKeys = { ...keys, ...Object.fromEntries(proxy), cache: SMALL_CACHE };
  await edge.start("run", ["init", ...flags], edgeKeys);
  const token = /patina1_\S+/.exec(await edge.call("join-token", "create", "--role=worker"))?.[0];
  await worker.start("agent", ["join", token ?? "", "--wait=1m"], keys);
  await edge.call("collect", "enable", "--yes");
  return { edge, worker, httpPort, httpsPort, ca: readFileSync(join(folder, "ca.pem"), "utf8") };
}

/** Spreads the recoveries over the first part of the run. The last processes go through all but the reloads. */
async function disturb(
  { edge, worker, attempt }: { edge: ProbedHost; worker: ProbedHost; attempt: Attempt },
  { minutes }: Pace,
): Promise<void> {
  await using busy = createSocket("udp4").bind(0, "127.0.0.1");
  await once(busy, "listening");
  const busyAddress = `127.0.0.1:${busy.address().port}`;
  const reloads = [edge, worker].map((host) => () => attempt("reloads", () => host.reload()));
  const rollbacks = [edge, worker].map(
    (host) => () => attempt("rollbacks", () => host.reloadAndRollBack(busyAddress)),
  );
  const crash = (host: ProbedHost, thread: string) => () =>
    attempt("replaced threads", () => host.replaceThread(thread));
  const recoveries = [
    ...rollbacks,
    ...[edge, worker].map((host) => crash(host, "replica")),
    ...["table", "data-plane-1", "certificates"].map((thread) => crash(edge, thread)),
    ...[edge, worker].map((host) => crash(host, "store")),
  ];
  const steps = [reloads, rollbacks, reloads, reloads, recoveries, recoveries].flat();
  const periodMs = (minutes * MINUTE_MS * DISTURBED_SHARE) / steps.length;
  for (const step of steps) await Promise.all([step(), sleep(periodMs)]);
}

/** Edits apps until the edge's history of changes is full. It would otherwise appear as growth. */
async function fillHistory(host: ProbedHost, attempt: Attempt, { minutes }: Pace): Promise<void> {
  const endMs = performance.now() + minutes * MINUTE_MS * DISTURBED_SHARE;
  for (let count = 0; performance.now() < endMs; count += 1) {
    const path = `apps/${host.name}-edited${count % 10}`;
    const settings = { error_pages: { 503: `version ${count}` } };
    await Promise.all([
      attempt("edits", () => host.put(path, { settings })),
      sleep(EDIT_PERIOD_MS),
    ]);
  }
}

/** Takes the readings, appends each to the file in `--samples`, and returns them. */
async function watch(
  hosts: readonly ProbedHost[],
  run: Pace & { readonly counts: Sample; readonly results: ReadonlyMap<string, number> },
  { flags, note, progress }: BenchContext,
): Promise<MemoryReading[]> {
  const readings: MemoryReading[] = [];
  const file = flags.get("samples");
  const startMs = performance.now();
  for (let minute = 1; minute <= run.minutes; minute += 1) {
    await sleep(startMs + minute * MINUTE_MS - performance.now());
    const processes = await Promise.all(hosts.map((host) => host.readMemory())).then(
      (lists) => lists.flat(),
      // A process can exit during a reading.
      (error: unknown) => note(`the reading of minute ${minute} failed: ${errorText(error)}`),
    );
    if (processes === undefined) continue;
    readings.push({ minute, processes });
    const totals = { ...run.counts, responses: Object.fromEntries(run.results) };
    if (file !== undefined)
      appendFileSync(file, `${JSON.stringify({ minute, totals, processes })}\n`);
    progress(`minute ${minute}: ${JSON.stringify(totals)}`);
    if (minute % 10 === 0 && minute < run.minutes) evaluate(readings, progress);
  }
  return readings;
}

/** Prints the growth of each process in the second half of the readings, and returns the figures. */
function evaluate(readings: readonly MemoryReading[], print: (line: string) => void): Sample {
  const lastMinute = readings.at(-1)?.minute ?? 0;
  const growths = growthOf(readings.filter(({ minute }) => minute > lastMinute / 2));
  if (growths.length === 0) return {};
  for (const { name, heaps, anonymous, isContinuous, isLevel } of growths) {
    const failure = isContinuous ? "DOES NOT LEVEL OFF" : "WAS NOT MEASURED THROUGHOUT";
    const verdict = isLevel ? "levels off" : failure;
    const rates = `live heaps ${rounded(heaps)} MiB/h, anonymous ${rounded(anonymous)} MiB/h`;
    print(`minutes ${lastMinute / 2} to ${lastMinute}: ${name} ${verdict} (${rates})`);
  }
  return {
    "processes that do not level off": growths.filter(({ isLevel }) => !isLevel).length,
    "largest growth of live heaps": Math.max(...growths.map(({ heaps }) => heaps)),
    "largest growth of anonymous memory": Math.max(...growths.map(({ anonymous }) => anonymous)),
  };
}

const MINUTE_MS = 60_000;
/** Two hosts make the history's 5,000 entries in 25 minutes. */
const EDIT_PERIOD_MS = 600;
/** Leaves time for the new threads' caches to fill before the second half. */
const DISTURBED_SHARE = 0.25;
