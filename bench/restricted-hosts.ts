/**
 * Measures the latency of a restricted host's changes, a member's cost per idle host, and a
 * member's loss.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Pool } from "undici";
import { restrictedMachineId } from "#model/rows/grants.ts";
import { sentMachine, SimulatedHost } from "#proxy/control/hosts/uplink/host-fixture.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { type Change, Changes, last, MACHINE, TableUpdates } from "./change.ts";
import { ADMIN_HEADERS } from "./support/admin-token.ts";
import {
  type Host,
  LocalCluster,
  machineOn,
  sleep,
  startMachine,
} from "./support/local-cluster.ts";
import { type Bench, type BenchContext, percentile, type Sample } from "./support/measure.ts";
import { cpuTimeMs, readMetrics } from "./support/process-figures.ts";
import { combineSections } from "./support/sections.ts";

const OF_MEMBER = "From a change on a member until three edges route to it, p50";
const OF_RESTRICTED = "From a change on a restricted host until three edges route to it, p50";
const RATIO = "Ratio of those two times";
const IDLE_CPU = "CPU of a member with 200 idle restricted hosts";
const BASE_CPU = "CPU of that member before they connect";
const FAILED = "Failed requests when the member is killed";
const SENT = "Requests in that time";
const SWITCH = "From the kill until another member has published a change";

export const bench: Bench = combineSections({
  about: "restricted hosts",
  flag: "section",
  defaultRuns: 3,
  sections: {
    change: {
      about: "changes that alternate between a worker host and a restricted host",
      figures: [
        { name: OF_MEMBER, unit: "ms" },
        { name: OF_RESTRICTED, unit: "ms" },
        { name: RATIO, unit: "", target: { atMost: 1.5 } },
      ],
      canRepeatRuns: true,
      run: measureChanges,
    },
    idle: {
      about: "one member with 200 simulated hosts",
      figures: [
        { name: IDLE_CPU, unit: "% of a core", target: { atMost: 10 } },
        { name: BASE_CPU, unit: "% of a core" },
      ],
      canRepeatRuns: true,
      run: measureIdle,
    },
    kill: {
      about: "requests to a restricted host's machine while its member is killed",
      figures: [
        { name: FAILED, unit: "", target: { atMost: 0 } },
        { name: SENT, unit: "" },
        { name: SWITCH, unit: "ms" },
      ],
      canRepeatRuns: true,
      run: measureKill,
    },
  },
});

async function* measureChanges(context: BenchContext): AsyncIterable<Sample> {
  const cluster = await LocalCluster.create(context);
  const sightings = new TableUpdates();
  const edges = ["edge-1", "edge-2", "edge-3"];
  // Like the members' write rate limit, that of restricted hosts is too low for this benchmark.
  const config = { restricted_hosts: { rows_per_second: 100_000 } };
  const unreachable = { restricted_hosts: { accept: false } };
  const worker = await cluster.start({
    name: "worker",
    kind: "agent",
    bootstrap: [],
    config: unreachable,
  });
  await worker.ready();
  const env = { NODE_OPTIONS: `--import ${new URL("./table-observer.ts", import.meta.url).href}` };
  const members: Host[] = [];
  for (const name of edges) {
    const onOutput = (line: string): void => sightings.note(name, line);
    members.push(
      await cluster.start({ name, kind: "edge", bootstrap: [worker], config, env, onOutput }),
    );
    await members.at(-1)?.ready();
  }
  await publishApp(worker);
  const host = await startRestricted(cluster, members);
  const machineId = restrictedMachineId(host.name, MACHINE);
  const both = [
    new Changes({ worker, edges, sightings }),
    new Changes({ worker: host, edges, sightings, machineId }),
  ];
  const measure = async (count: number): Promise<number[]> => {
    const moves: Change[][] = [[], []];
    for (let at = 0; at < 2 * count; at++)
      moves[at % 2]?.push(await (both[at % 2] as Changes).move());
    return moves.map((ofOne) => percentile(ofOne.map(last), 0.5));
  };
  await measure(WARM_UP);
  for (;;) {
    const [memberMs = 0, restrictedMs = 0] = await measure(CHANGES);
    yield {
      [OF_MEMBER]: memberMs,
      [OF_RESTRICTED]: restrictedMs,
      [RATIO]: restrictedMs / memberMs,
    };
  }
}

async function* measureIdle(context: BenchContext): AsyncIterable<Sample> {
  const cluster = await LocalCluster.create(context);
  const member = await cluster.start({ name: "edge", kind: "edge", bootstrap: [], isBare: true });
  await member.ready();
  await publishApp(member);
  const measure = async (): Promise<number> => {
    const beforeMs = cpuTimeMs(member.pid);
    const startMs = performance.now();
    await sleep(IDLE_MS);
    return (100 * (cpuTimeMs(member.pid) - beforeMs)) / (performance.now() - startMs);
  };
  await sleep(SETTLE_MS);
  const base = await measure();
  const ca = readFileSync(join(cluster.folder, "ca.pem"), "utf8");
  for (let at = 0; at < HOSTS; at++) {
    const credentials = await cluster.certifyRestricted(`host-${at}`);
    const localAddress = `127.0.1.${at + 1}`;
    const host = context.stack.use(
      new SimulatedHost({ member: member.gossip, ca, credentials, localAddress }),
    );
    if (!(await host.accepted)) throw new Error(`the member did not accept host-${at}`);
    for (let seq = 1; seq <= 10; seq++) {
      const machine = sentMachine("hello", `127.0.0.1:${10_000 + 10 * at + seq}`);
      host.send({ kind: "machine", seq, id: `m-${seq}`, machine });
    }
    host.send({ kind: "listed" });
    await sleep(10);
  }
  await sleep(SETTLE_MS);
  for (;;) {
    const percent = await measure();
    const metrics = await readMetrics(member.metricsPort);
    const published = metrics.get('patina_restricted_updates_total{result="published"}');
    if (metrics.get("patina_restricted_connections") !== HOSTS || published !== 10 * HOSTS)
      throw new Error("the member has lost a host, or has not published all machines");
    yield { [IDLE_CPU]: percent, [BASE_CPU]: base };
  }
}

async function* measureKill(context: BenchContext): AsyncIterable<Sample> {
  const cluster = await LocalCluster.create(context);
  const port = await startMachine(context.stack);
  const config = { restricted_hosts: { accept: false } };
  const edge = await cluster.start({ name: "edge", kind: "edge", bootstrap: [], config });
  await edge.ready();
  await publishApp(edge);
  const startMember = async (name: string, after?: Host): Promise<Host> => {
    const spec = { name, kind: "agent", bootstrap: [edge], isBare: true } as const;
    const member = await cluster.start({ ...spec, ...(after && { after }) });
    await member.ready();
    return member;
  };
  const members = await Promise.all([startMember("a"), startMember("b")]);
  const host = await startRestricted(cluster, members);
  await host.put("machines/m", machineOn(port, "hello"));
  const client = new Pool(`http://127.0.0.1:${edge.httpPort}`, { connections: 1 });
  context.stack.defer(() => client.destroy());
  const isServed = async (): Promise<boolean> => {
    const { statusCode, body } = await client.request({
      method: "GET",
      path: "/",
      headers: { host: "hello.bench" },
    });
    await body.dump();
    return statusCode === 200;
  };
  await untilTrue(isServed, POLL_PACE);
  for (let run = 0; ; run++) {
    await sleep(SETTLE_MS);
    const counts = await Promise.all(
      members.map((one) => metricOf(one, "patina_restricted_connections")),
    );
    const at = counts.indexOf(1);
    const member = members[at] as Host;
    const killedMs = performance.now();
    process.kill(member.pid, "SIGKILL");
    const isPublished = async (): Promise<boolean> => {
      const path = `/v1/machines/${restrictedMachineId(host.name, `after-${run}`)}`;
      const { statusCode, body } = await edge.api.request({
        method: "GET",
        path,
        headers: ADMIN_HEADERS,
      });
      await body.dump();
      return statusCode === 200;
    };
    const switching = untilTrue(isPublished, POLL_PACE).then(() => performance.now() - killedMs);
    const changing = host.put(`machines/after-${run}`, { app: "hello", state: "stopped" });
    let sent = 0;
    let failed = 0;
    for (; performance.now() < killedMs + KILL_MS; sent++) {
      if (!(await isServed().catch(() => false))) failed += 1;
      await sleep(2);
    }
    await changing;
    yield { [FAILED]: failed, [SENT]: sent, [SWITCH]: await switching };
    members[at] = await startMember(member.name, member);
  }
}

async function publishApp(member: Host): Promise<void> {
  await member.put("hostnames/hello.bench", { app: "hello" });
  await member.put("grants/pools/bench", { apps: ["hello"], networks: ["127.0.0.1"] });
}

async function startRestricted(cluster: LocalCluster, bootstrap: readonly Host[]): Promise<Host> {
  const host = await cluster.start({
    name: "restricted",
    kind: "agent",
    bootstrap,
    isRestricted: true,
  });
  await host.ready();
  await untilTrue(async () => (await metricOf(host, "patina_uplink_up")) === 1, POLL_PACE);
  return host;
}

async function metricOf({ metricsPort }: Host, name: string): Promise<number | undefined> {
  return (await readMetrics(metricsPort)).get(name);
}

const POLL_PACE = { limitMs: 30_000, pauseMs: 10 };
const WARM_UP = 100;
const CHANGES = 250;
const HOSTS = 200;
const SETTLE_MS = 2_500;
const IDLE_MS = 5_000;
/** Longer than the cluster takes to declare the member down, and than a host's lease lasts. */
const KILL_MS = 11_000;
