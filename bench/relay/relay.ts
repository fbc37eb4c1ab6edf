/** Compares requests through the relay with direct ones, on the same hosts of the network lab. */
import { join } from "node:path";
import { describeMissingRequirements } from "../../tests/network/lab/sandbox.ts";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import { startSandboxed } from "../support/sandboxed-script.ts";

const FIGURES = {
  directMs: { name: "median latency, direct", unit: "ms" },
  addedMs: { name: "median latency that the relay adds", unit: "ms", target: { atMost: 0.5 } },
  directUs: { name: "edge's CPU per request, direct", unit: "us" },
  cpuRatio: {
    name: "edge's CPU per request, relayed divided by direct",
    unit: "",
    target: { atMost: 1.5 },
  },
  agentUs: { name: "agent's CPU per relayed request", unit: "us" },
  agentMsPerMiB: { name: "agent's CPU per MiB of a download", unit: "ms" },
  directConnectMs: { name: "edge's CPU per request on a new connection, direct", unit: "ms" },
  relayedConnectMs: { name: "edge's CPU per request on a new connection, relayed", unit: "ms" },
  agentConnectMs: { name: "agent's CPU per request on a new connection", unit: "ms" },
  trips1: { name: "round trips added to one new connection", unit: "", target: { atMost: 0 } },
  trips8: {
    name: "round trips added in repeated bursts of 8 new connections",
    unit: "",
    target: { atMost: 0 },
  },
  trips64: {
    name: "round trips added in repeated bursts of 64 new connections",
    unit: "",
    target: { atMost: 0 },
  },
  firstTrips64: {
    name: "round trips added in the first burst of 64, measured once",
    unit: "",
    target: { atMost: 0 },
  },
  directNeighbourMs: { name: "another app's slowest request during a burst, direct", unit: "ms" },
  relayedNeighbourMs: { name: "another app's slowest request during a burst, relayed", unit: "ms" },
} as const;
export type Results = Record<keyof typeof FIGURES, number>;

export const bench: Bench = {
  about: "latency and CPU of the relay, compared with direct connections (needs root)",
  figures: Object.values(FIGURES),
  defaultRuns: 3,
  canRepeatRuns: true,
  run,
};

async function* run({ stack }: BenchContext): AsyncIterable<Sample> {
  const missing = describeMissingRequirements();
  if (missing !== null) throw new Error(missing);
  const lab = stack.use(await startSandboxed("the lab", [join(import.meta.dirname, "run-lab.ts")]));
  for (;;) {
    const results = (await lab.request(null)) as Results;
    yield Object.fromEntries(
      Object.entries(FIGURES).map(([key, { name }]) => [name, results[key as keyof Results]]),
    );
  }
}
