/**
 * Compares an outbound-only host with a relayed host that the edge can dial, in the network lab.
 *
 *     npm run bench -- outbound [--parts requests,capacity,2mbit,10mbit,outage,download,address,idle]
 */
import { join } from "node:path";
import { runLab } from "../relay/lab-runs.ts";
import type { Bench } from "../support/measure.ts";

const PARTS = [
  "requests",
  "capacity",
  "2mbit",
  "10mbit",
  "outage",
  "download",
  "address",
  "idle",
] as const;
export type Part = (typeof PARTS)[number];

const FIGURES = {
  reachableMs: { name: "median latency, reachable host", unit: "ms" },
  addedMs: {
    name: "median latency added for an outbound-only host",
    unit: "ms",
    target: { atMost: 0.5 },
  },
  reachableUs: { name: "edge's CPU per request, reachable host", unit: "us" },
  cpuRatio: {
    name: "edge's CPU per request, outbound-only divided by reachable",
    unit: "",
    target: { atMost: 2 },
  },
  requestRate: {
    name: "requests to an outbound-only host, with all programs on one computer",
    unit: "/s",
  },
  hubUs: { name: "CPU of the edge's relay per request at that rate", unit: "us" },
  downloadRate: {
    name: "downloads from an outbound-only host, with all programs on one computer",
    unit: "MiB/s",
  },
  hubMsPerMiB: { name: "CPU of the edge's relay per MiB", unit: "ms" },
  failures2: {
    name: "2 Mbit/s: failed requests, outbound-only minus forwarded port",
    unit: "",
    target: { atMost: 0 },
  },
  pageMs2: { name: "2 Mbit/s: median latency of another app's pages, forwarded port", unit: "ms" },
  pageRatio2: {
    name: "2 Mbit/s: that latency, outbound-only divided by forwarded port",
    unit: "",
    target: { atMost: 1.5 },
  },
  rateRatio2: {
    name: "2 Mbit/s: total download rate, outbound-only divided by forwarded port",
    unit: "",
    target: { atLeast: 0.85 },
  },
  failures10: {
    name: "10 Mbit/s: failed requests, outbound-only minus forwarded port",
    unit: "",
    target: { atMost: 0 },
  },
  pageMs10: {
    name: "10 Mbit/s: median latency of another app's pages, forwarded port",
    unit: "ms",
  },
  pageRatio10: {
    name: "10 Mbit/s: that latency, outbound-only divided by forwarded port",
    unit: "",
    target: { atMost: 1.5 },
  },
  rateRatio10: {
    name: "10 Mbit/s: total download rate, outbound-only divided by forwarded port",
    unit: "",
    target: { atLeast: 0.85 },
  },
  cutConnections: {
    name: "connections cut by an outage of 20 s, outbound-only minus forwarded port",
    unit: "",
    target: { atMost: 0 },
  },
  rateRatio: { name: "a download's rate at 100 ms, outbound-only divided by reachable", unit: "" },
  recoverySeconds: {
    name: "time until requests succeed after an address change",
    unit: "s",
    target: { atMost: 15 },
  },
  sessionKiB: {
    name: "edge's memory for each of 1,000 idle hosts",
    unit: "KiB",
    target: { atMost: 200 },
  },
  uplinkKiB: {
    name: "edge's memory for each idle host if it also carries all uplinks",
    unit: "KiB",
    target: { atMost: 200 },
  },
} as const;
export type Results = Partial<Record<keyof typeof FIGURES, number>>;

export const bench: Bench = {
  about: "latency, CPU, recovery and memory for hosts without an inbound port (needs root)",
  figures: Object.values(FIGURES),
  defaultRuns: 1,
  async *run(context) {
    // The idle hosts stay connected, so each run needs a new lab.
    const script = join(import.meta.dirname, "run-lab.ts");
    for (;;) {
      await using stack = new AsyncDisposableStack();
      yield (await runLab({ ...context, stack }, { script, parts: PARTS, figures: FIGURES }).next())
        .value;
    }
  },
};
