/**
 * Measures the time from the start of an edge with 1,000,000 machines to its first routed response,
 * using the routing table that it saved before it exited.
 *
 * Only one of the machines is in the database and reachable. That is enough, because an edge serves
 * before it reads any row, and keeps its saved routing table unless the database contradicts it.
 */
import { randomInt } from "node:crypto";
import { statSync } from "node:fs";
import { request } from "undici";
import {
  loadTableImage,
  saveTableImage,
  tableFileOf,
} from "#proxy/table-builder/saved-table/table-file.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import {
  LocalCluster,
  machineOn,
  sleep,
  startMachine,
  type Host,
} from "./support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "./support/measure.ts";
import { cpuTimeMs } from "./support/process-figures.ts";
import { regionEvents } from "./table/rows.ts";

/** `--machines N` sets the number of machines. */
export const bench: Bench = {
  about: "time from startup to the first routed response, for an edge with 1,000,000 machines",
  figures: [
    { name: "edge process to answer", unit: "ms", target: { atMost: 1_500 } },
    { name: "its CPU time until then", unit: "ms" },
    { name: "patina run to answer", unit: "ms" },
    { name: "changes wait per save", unit: "ms" },
  ],
  canRepeatRuns: true,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, note, stack } = context;
  const cluster = await LocalCluster.create(context);
  const spec = { name: "edge", kind: "edge", bootstrap: [] } as const;
  const port = await startMachine(stack);
  let edge = await cluster.start(spec);
  await edge.ready();
  await edge.put(`hostnames/${HOSTNAME}`, { app: "hello" });
  await edge.put("machines/hello-1", machineOn(port, "hello"));
  await firstResponse(edge);
  await edge.stop();
  const path = tableFileOf(edge.databasePath);
  const table = largeTableFor(path, Number(flags.get("machines") ?? 1_000_000));
  await table.save(path);
  note(`${table.machines} machines, a file of ${Math.round(statSync(path).size / 2 ** 20)} MiB`);
  // The edge's address differs from the one in the saved table. This run corrects it, and the next
  // row triggers a save.
  edge = await cluster.start({ ...spec, after: edge });
  await edge.ready();
  await edge.put("hostnames/other.bench", { app: "hello" });
  await firstResponse(edge, "other.bench");
  await edge.stop();
  for (;;) {
    const sample: Record<string, number> = {};
    for (const [name, isBare] of STARTS) {
      edge = await cluster.start({ ...spec, after: edge, isBare });
      await firstResponse(edge);
      sample[name] = performance.now() - edge.startedMs;
      if (isBare) sample["its CPU time until then"] = cpuTimeMs(edge.pid);
      await edge.stop();
    }
    yield { ...sample, "changes wait per save": await table.save(`${path}.bench`) };
  }
}

/**
 * Builds a routing table with this many synthetic machines, for the file at `path`. `save` returns
 * the milliseconds for which saving blocks table updates.
 */
function largeTableFor(
  path: string,
  machines: number,
): { readonly machines: number; readonly save: (path: string) => Promise<number> } {
  const shared = allocateSharedTable({
    bytesMax: 2 ** 30,
    servicesMax: 2 ** 22,
    hostsMax: 2 ** 16,
    readers: 1,
    salt: [randomInt(2 ** 32), randomInt(2 ** 32)],
  });
  const loaded = loadTableImage(path, shared);
  if (!loaded.ok || loaded.value === null) throw new Error("the edge did not save a routing table");
  const { value } = loaded;
  const table = new RoutingTable({ standpoint: { region: "lo" }, shared });
  for (const event of regionEvents(machines)) table.apply(event);
  return {
    machines: table.machineCount,
    save: (to) => saveTableImage(to, () => ({ ...value, image: table.image() })),
  };
}

/** Polls the edge until a machine's response comes through. */
async function firstResponse(edge: Host, host = HOSTNAME): Promise<void> {
  const url = `http://127.0.0.1:${edge.httpPort}/`;
  const deadlineMs = performance.now() + RESPONSE_TIMEOUT_MS;
  while (performance.now() < deadlineMs) {
    try {
      const response = await request(url, { headers: { host } });
      await response.body.dump();
      if (response.statusCode === 200) return;
    } catch (error) {
      if (!(error instanceof Error)) throw error;
    }
    await sleep(POLL_PERIOD_MS);
  }
  throw new Error(`no response within ${RESPONSE_TIMEOUT_MS} ms; see ${edge.folder}`);
}

const HOSTNAME = "hello.bench";
/**
 * The two ways to start: the bare edge process, as a supervisor would run it, and the full command
 * with its supervisor.
 */
const STARTS = [
  ["edge process to answer", true],
  ["patina run to answer", false],
] as const;
const RESPONSE_TIMEOUT_MS = 60_000;
const POLL_PERIOD_MS = 5;
