/** Runs workers that poll a job queue on healthy machines, through the production picker in virtual time. */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import type { Arrival } from "../arrivals.ts";
import { VirtualEdge } from "./virtual-edge.ts";

interface Workload {
  readonly workers: number;
  /** Number of jobs that are queued at the start, and again after a minute. */
  readonly batch: number;
  /** Mean time between further jobs. */
  readonly gapMs: number;
  readonly isRandom?: boolean;
  /** Whether a worker reports each result with a POST. */
  readonly reports?: boolean;
  readonly pagesPerSecond?: number;
  /** Whether the worker ends a poll without a job, instead of the machine. */
  readonly abandons?: boolean;
  readonly nearMachines?: number;
  /** The fraction of requests and time that the first waits may affect, because they resemble a stall. */
  readonly shareMax?: number;
}

const WORKLOADS: Record<string, Workload> = {
  "one worker": { workers: 1, batch: 40, gapMs: 1_500 },
  "one worker that reports": { workers: 1, batch: 40, gapMs: 1_500, reports: true },
  "one worker and random jobs": { workers: 1, batch: 40, gapMs: 1_000, isRandom: true },
  "one machine": { workers: 2, batch: 40, gapMs: 1_000, nearMachines: 1 },
  "four busy workers": { workers: 4, batch: 200, gapMs: 100, isRandom: true },
  "eight workers": { workers: 8, batch: 200, gapMs: 300, isRandom: true, reports: true },
  "fifty workers": { workers: 50, batch: 2_000, gapMs: 50, isRandom: true, shareMax: 0.01 },
  "workers next to visitors": { workers: 20, batch: 400, gapMs: 500, pagesPerSecond: 20 },
  "workers that find no job": { workers: 8, batch: 0, gapMs: Infinity },
  "workers that start without a batch": {
    workers: 8,
    batch: 0,
    gapMs: 300,
    isRandom: true,
    shareMax: 0.05,
  },
  "one worker without a batch": { workers: 1, batch: 0, gapMs: 1_500, isRandom: true },
  "workers that become idle": { workers: 8, batch: 200, gapMs: Infinity },
  "workers that abandon polls": { workers: 4, batch: 80, gapMs: 3_000, abandons: true },
};

test.each(Object.entries(WORKLOADS))(
  "waiting polls neither make a machine look slow nor overflow, with %s",
  (_, workload) => {
    const runs = [1, 2, 3].map((seed) => run(workload, seed));
    const shareMax = workload.shareMax ?? 0;
    for (const { sent, remote, avoided } of runs) {
      expect(remote / sent).toBeLessThanOrEqual(shareMax);
      expect((avoided * CHECK_MS) / END_MS).toBeLessThanOrEqual(shareMax);
    }
  },
);

/** Counts the requests, those that have overflowed, and the checks at which a machine was avoided. */
function run(workload: Workload, seed: number) {
  const { workers, batch, gapMs, pagesPerSecond = 0, nearMachines = 2 } = workload;
  const clock = new EventQueue();
  const random = createPrng(seed);
  const edge = new VirtualEdge({ hasClusterPerRegion: false }, clock, random, {});
  for (let at = 0; at < nearMachines; at += 1)
    edge.add({ name: `near${at}`, region: "local", rttMs: 0.3, workers: 100 });
  edge.add({ name: "far", region: "remote", rttMs: 30, workers: 100 });
  const counts = { remote: 0, avoided: 0, sent: 0 };
  const workMs = (): number => 5 + 2 * random.next();
  const drawMs = (meanMs: number): number => -meanMs * Math.log(1 - random.next());
  const send = (method: string, name: string) => {
    const attempt = edge.send({ endpoint: { method, name } } as Arrival);
    counts.remote += Number(attempt.machine === "far");
    counts.sent += 1;
    return attempt;
  };
  const request = (method: string, name: string, then?: () => void): void => {
    const attempt = send(method, name);
    clock.after(workMs(), () => {
      attempt.end(200);
      then?.();
    });
  };

  let jobs = 0;
  const waiting = new Set<() => void>();
  const addJobs = (count: number): void => {
    jobs += count;
    for (const deliver of waiting) if (jobs > 0) deliver();
  };
  const poll = (): void => {
    const attempt = send("GET", "jobs/next");
    const deliver = (): void => {
      waiting.delete(deliver);
      jobs -= 1;
      attempt.end(200);
      clock.after(50, () => (workload.reports ? request("POST", "jobs/done", poll) : poll()));
    };
    clock.after(workMs(), () => (jobs > 0 ? deliver() : waiting.add(deliver)));
    clock.after(POLL_TIMEOUT_MS, () => {
      if (!waiting.delete(deliver)) return;
      attempt.end(workload.abandons ? "abandoned" : 200);
      poll();
    });
  };

  for (let worker = 0; worker < workers; worker += 1) clock.at(50 * random.next(), poll);
  for (const atMs of [0, END_MS / 2]) clock.at(atMs, () => addJobs(batch));
  for (let atMs = gapMs; atMs < END_MS; atMs += workload.isRandom ? drawMs(gapMs) : gapMs)
    clock.at(atMs, () => addJobs(1));
  for (let atMs = 0; pagesPerSecond > 0 && atMs < END_MS; atMs += drawMs(1_000 / pagesPerSecond))
    clock.at(atMs, () => request("GET", "page"));
  for (let atMs = 0; atMs < END_MS; atMs += CHECK_MS) {
    clock.runUntil(atMs);
    counts.avoided += Number(edge.hasAvoidedMachine());
  }
  return counts;
}

const POLL_TIMEOUT_MS = 4_000;
const CHECK_MS = 250;
const END_MS = 120_000;
