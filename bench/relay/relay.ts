/**
 * Compares requests through the relay with direct ones, on the same hosts of the network lab.
 *
 *     npm run bench -- relay [--parts pooled,connect,trips,neighbour,burst,download,loss]
 */
import { join } from "node:path";
import type { Bench } from "../support/measure.ts";
import { runLab } from "./lab-runs.ts";

const PARTS = ["pooled", "connect", "trips", "neighbour", "burst", "download", "loss"] as const;
export type Part = (typeof PARTS)[number];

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
  connectRatio: {
    name: "edge's and agent's CPU for a new connection, divided by the edge's directly",
    unit: "",
    target: { atMost: 2.5 },
  },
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
    target: { atMost: 0.5 },
  },
  directNeighbourMs: { name: "another app's slowest request during a burst, direct", unit: "ms" },
  relayedNeighbourMs: { name: "another app's slowest request during a burst, relayed", unit: "ms" },
  directFailures: { name: "failures in a burst of 2,000 connections, direct", unit: "" },
  addedFailures: {
    name: "failures in a burst of 2,000 connections, relayed minus direct",
    unit: "",
    target: { atMost: 0 },
  },
  directRate: { name: "a download's rate at 100 ms, direct", unit: "MB/s" },
  rateRatio: {
    name: "a download's rate at 100 ms, relayed divided by direct",
    unit: "",
    target: { atLeast: 0.7 },
  },
  directLossMs: { name: "p99 with packet loss beside another app's download, direct", unit: "ms" },
  relayedLossMs: {
    name: "p99 with packet loss beside another app's download, relayed",
    unit: "ms",
  },
  lossRatio: {
    name: "p99 with packet loss beside another app's download, relayed divided by direct",
    unit: "",
    target: { atMost: 1.5 },
  },
} as const;
export type Results = Partial<Record<keyof typeof FIGURES, number>>;

export const bench: Bench = {
  about: "latency and CPU of the relay, compared with direct connections (needs root)",
  figures: Object.values(FIGURES),
  defaultRuns: 3,
  canRepeatRuns: true,
  run: (context) =>
    runLab(context, {
      script: join(import.meta.dirname, "run-lab.ts"),
      parts: PARTS,
      figures: FIGURES,
    }),
};
