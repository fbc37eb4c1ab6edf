/**
 * Checks the simulator against reality. Runs inside the network lab's sandbox, as `node real-fleet.ts
 * HOSTS METHOD CHANGES`. It starts real agents in five regions with the simulator's delays, measures
 * them, and prints their figures next to those of the same fleet in the simulator.
 */
import { request } from "node:http";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { API_TOKEN, type Host, type HostName, PORTS } from "../../network/lab/host.ts";
import { Lab } from "../../network/lab/lab.ts";
import { until } from "../../support/request-fixture.ts";
import { oneWayMs, REGIONS } from "../wide-area.ts";
import { formatTable, kilobytes, seconds, spread } from "./fleet-table.ts";
import type { FleetSetup } from "./fleet.ts";
import { measureFleet } from "./measurements.ts";

/** Each distinct delay needs a process, so there are few regions. */
const regions = REGIONS.slice(0, 5);
/** Long enough that hosts which share a few cores rarely handle two changes at the same time. */
const CHANGE_GAP_MS = 250;
const WARM_UP_CHANGES = 30;
/** Time in which the round-trip times of the new connections are measured. */
const SETTLING_MS = 5_000;
/** The interval of sync rounds and of keep-alives in an idle cluster. */
const IDLE_MS = 15_000;

const replicas = Number(process.argv[2]);
const method = process.argv[3] as FleetSetup["method"];
const changes = Number(process.argv[4]);
const real = await measureRealHosts();
const simulated = measureFleet({ seed: 1, replicas, method, changes, regions });
const { spreadMs } = simulated.changes;
const table = formatTable([
  [`${replicas} hosts in ${regions.length} regions`, "Simulated", "Real"],
  ["Commit to all replicas, p50", spread(spreadMs, 0.5), spread(real.spreadMs, 0.5)],
  ["Commit to all replicas, p99", spread(spreadMs, 0.99), spread(real.spreadMs, 0.99)],
  [
    "Until all replicas detect a dead host",
    seconds(simulated.deadHostMs),
    seconds(real.deadHostMs),
  ],
  [
    "Idle worker host",
    `${kilobytes(simulated.idle.workerBytes)} kB/s of messages`,
    `${kilobytes(real.idle.bytes)} kB/s on the wire, in ${real.idle.packets.toFixed(1)} packets`,
  ],
]);
process.stdout.write(`${table}\n`);

async function measureRealHosts() {
  await using lab = await Lab.start({
    hosts: Array.from({ length: replicas }, (_, at): HostName => `world-worker${at + 1}`),
    config: () => ({ gossip: { broadcast: { method } } }),
    prepare: addDelays,
    isLarge: true,
  });
  progress("the hosts have started");
  const spreadMs = await measureSpread(lab.hosts);
  progress(`the changes took ${spread(spreadMs, 0.5)} (p50) and ${spread(spreadMs, 0.99)} (p99)`);
  await sleep(IDLE_MS);
  const idle = await measureIdle(lab.hosts);
  progress(`an idle host sends ${Math.round(idle.bytes)} bytes per second`);
  return { spreadMs, idle, deadHostMs: await measureDeadHost(lab.hosts) };
}

async function addDelays({ hosts, network }: Lab): Promise<void> {
  const hostsIn = (region: number): Host[] =>
    hosts.filter((_, at) => at % regions.length === region);
  for (const [at, from] of regions.entries()) {
    for (const [other, to] of regions.slice(0, at).entries()) {
      await network.delay(hostsIn(at), hostsIn(other), 2 * Math.round(oneWayMs(from, to)));
    }
  }
}

async function publish({ regional, ip }: Host, id: string): Promise<void> {
  const services = [{ name: "web", address: `${ip}:${PORTS.machine.http}`, protocol: "http" }];
  await regional.put(`/v1/machines/${id}`, {
    app: "web",
    region: "world",
    state: "started",
    services,
  });
}

/**
 * Returns, for each change, the time from sending its request until the last host has reported it.
 * As in the simulator, every third change is a deletion.
 */
async function measureSpread(hosts: readonly Host[]): Promise<number[]> {
  const reportedMs = new Map<string, number[]>();
  await Promise.all(
    hosts.map((host) =>
      watchMachines(host, (change) => reportedMs.get(change)?.push(performance.now())),
    ),
  );
  // Each host publishes a machine first, which dials every connection and warms up the code.
  for (let at = 0; at < Math.max(WARM_UP_CHANGES, hosts.length); at += 1) {
    await publish(hosts[at % hosts.length]!, `warm-${at}`);
    await sleep(CHANGE_GAP_MS);
  }
  await sleep(SETTLING_MS);
  const sentMs = new Map<string, number>();
  for (let at = 0; at < changes; at += 1) {
    const isDeletion = at % 3 === 2;
    const serial = isDeletion ? at - 2 : at;
    const host = hosts[serial % hosts.length]!;
    const id = `machine-${serial}`;
    const change = `${isDeletion ? "delete" : "update"} ${id}`;
    reportedMs.set(change, []);
    sentMs.set(change, performance.now());
    if (isDeletion) await host.regional.request("DELETE", `/v1/machines/${id}`);
    else await publish(host, id);
    await sleep(CHANGE_GAP_MS);
    // A deletion that overtook its machine would hide that change from some hosts.
    if (at % 3 === 1) await waitForReports(reportedMs, [`update machine-${at - 1}`], hosts.length);
  }
  await waitForReports(reportedMs, [...sentMs.keys()], hosts.length);
  return [...sentMs].map(([change, atMs]) => Math.max(...reportedMs.get(change)!) - atMs);
}

async function waitForReports(
  reportedMs: ReadonlyMap<string, readonly number[]>,
  awaited: readonly string[],
  count: number,
): Promise<void> {
  const isReported = (change: string): boolean => reportedMs.get(change)!.length >= count;
  await until("every host reports the changes", () => awaited.every(isReported));
}

/** Calls `onChange` with strings such as `update ID`, until the host stops. */
async function watchMachines(host: Host, onChange: (change: string) => void): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const headers = { authorization: `Bearer ${API_TOKEN}`, "content-type": "application/json" };
  const target = { host: host.managementIp, port: PORTS.api, path: "/v1/updates/machines" };
  request({ ...target, method: "POST", headers, agent: false }, (response) => {
    if (response.statusCode !== 200) return reject(new Error(`status ${response.statusCode}`));
    // A host whose namespace is removed may send no reset, so the stream must not keep this process alive.
    response.socket.unref();
    const lines = createInterface({ input: response });
    lines.on("line", (line) => {
      const { notify } = JSON.parse(line) as { notify?: [string, string[]] };
      if (notify !== undefined) onChange(`${notify[0]} ${notify[1].join()}`);
    });
    // The stream breaks when the host is killed. A break before that shows as a missing report.
    lines.on("error", () => lines.close());
    resolve();
  })
    .on("error", reject)
    .end();
  await promise;
}

/** Returns the mean bytes and packets that a host sends per second, with all headers. */
async function measureIdle(hosts: readonly Host[]): Promise<{ bytes: number; packets: number }> {
  const read = async ({ namespace }: Host) => {
    const json = await namespace.run(["ip", "-json", "-stats", "link", "show", "wan"]);
    const [link] = JSON.parse(json) as [{ stats64: { tx: { bytes: number; packets: number } } }];
    return { ...link.stats64.tx, atMs: performance.now() };
  };
  const before = await Promise.all(hosts.map(read));
  await sleep(IDLE_MS);
  const after = await Promise.all(hosts.map(read));
  const rateOf = (name: "bytes" | "packets"): number =>
    after.reduce((sum, last, at) => {
      const first = before[at]!;
      return sum + ((last[name] - first[name]) * 1_000) / (last.atMs - first.atMs);
    }, 0) / hosts.length;
  return { bytes: rateOf("bytes"), packets: rateOf("packets") };
}

/** Kills a host, and returns the time until the last of the others has logged that it is down. */
async function measureDeadHost(hosts: readonly Host[]): Promise<number> {
  const [victim, ...others] = hosts.toReversed() as [Host, ...Host[]];
  const logLengths = others.map(({ log }) => log.length);
  const isDownLine = (line: string): boolean =>
    line.includes('"member-down"') && line.includes(` ${victim.ip}:`);
  const downLines = (): (string | undefined)[] =>
    others.map(({ log }, at) => log.slice(logLengths[at]).find(isDownLine));
  await victim.namespace.signal("SIGKILL");
  const killedMs = Date.now();
  await until("every host marks the dead one down", () => !downLines().includes(undefined));
  const times = downLines().map((line) => Date.parse((JSON.parse(line!) as { time: string }).time));
  return Math.max(...times) - killedMs;
}

function progress(text: string): void {
  process.stderr.write(`[${Math.round(process.uptime())} s] ${text}\n`);
}
