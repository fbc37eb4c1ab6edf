/**
 * CPU of a request that goes through the edges of two regions, beside one that goes through one of them.
 *
 * The same machine is behind both ways. One edge has it in its region and is asked; another has it, too, and
 * gets the requests of a third over mutual TLS. Two closed loops of keep-alive connections take turns. The
 * edges have one core, load and machine another, as in `bench/proxy`.
 */
import { fileURLToPath } from "node:url";
import type { Bench, BenchContext, Sample } from "../measure.ts";
import { CASES, GET_HOST } from "../proxy/cases.ts";
import { closedLoad } from "../proxy/load.ts";
import { LOAD_CORE, pinnedTo, pinSelf, PROXY_CORE } from "../proxy/pinning.ts";
import { treeCpuMs } from "../proxy/process-tree.ts";
import { startUntilLine } from "../proxy/programs.ts";
import { byTurns } from "../proxy/turns.ts";
import { ANSWERED, Asker } from "./asker.ts";
import { machineIn } from "./machines.ts";
import { startRegions, type Region } from "./region-cluster.ts";

/** `--seconds` for each way. */
export const bench: Bench = {
  about: "CPU of a GET of 1 KiB through two edges, TLS between them, beside one edge",
  figures: [
    { name: "two edges to one", unit: "x", target: { atMost: 2.7 } },
    { name: "CPU through one edge", unit: "us" },
    { name: "CPU through two edges", unit: "us" },
    { name: "of which the one that is asked", unit: "us" },
  ],
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, stack } = context;
  const seconds = Number(flags.get("seconds") ?? SECONDS);
  const command = [process.execPath, UPSTREAM];
  const { line } = await startUntilLine(command, { stack, cores: LOAD_CORE });
  const options = { launcher: pinnedTo(PROXY_CORE), config: EDGE_CONFIG };
  const [alone] = (await startRegions(context, ["nrt"], options)) as [Region];
  const [near, far] = (await startRegions(context, ["ams", "syd"], options)) as [Region, Region];
  pinSelf();
  for (const { worker, name } of [alone, near]) {
    await worker.put(`hostnames/${GET_HOST}`, { app: "get" });
    await worker.put("machines/get", machineIn(name, { app: "get", port: Number(line) }));
  }
  for (const region of [alone, far]) {
    const asker = new Asker(region);
    stack.defer(() => asker.close());
    await asker.until(GET_HOST, ANSWERED);
  }
  const measure = async (secondsEach: number): Promise<Sample> => {
    const outcomes = await byTurns([
      () => cpuOf([alone], 2 * secondsEach),
      () => cpuOf([far, near], 2 * secondsEach),
    ]);
    const [oneUs = 0, askedUs = 0, gatewayUs = 0] = outcomes.flatMap((outcome) => {
      if (outcome.status === "rejected") throw outcome.reason;
      return outcome.value.result;
    });
    return {
      "two edges to one": (askedUs + gatewayUs) / oneUs,
      "CPU through one edge": oneUs,
      "CPU through two edges": askedUs + gatewayUs,
      "of which the one that is asked": askedUs,
    };
  };
  await measure(WARM_UP_SECONDS);
  for (;;) yield await measure(seconds);
}

/** Asks the first of these edges; what each has used for a request, in microseconds. */
async function cpuOf(way: readonly [Region, ...Region[]], seconds: number): Promise<number[]> {
  const beforeMs = way.map(({ edge }) => treeCpuMs(edge.pid));
  const { requests } = await closedLoad(GET, loadOn(way[0]), seconds);
  return way.map(
    ({ edge }, at) => ((treeCpuMs(edge.pid) - (beforeMs[at] ?? 0)) * 1_000) / requests,
  );
}

function loadOn({ edge }: Region): { readonly port: number; readonly tlsPort: number } {
  return { port: edge.httpPort, tlsPort: 0 };
}

const GET = CASES.find(({ name }) => name === "get-1k")!;
const UPSTREAM = fileURLToPath(new URL("../proxy/upstream.ts", import.meta.url));
const SECONDS = 3;
/** As in `bench/proxy`: code is compiled in steps. */
const WARM_UP_SECONDS = 6;
const EDGE_CONFIG = {
  proxy: {
    // No connection ends by its age while figures are taken.
    requests_per_connection_max: 100_000_000,
    // One client is all the load there is.
    connections_per_client_max: 0,
  },
};
