/** Waits in the background until the live edges confirm a change. Every step that depends on the edges uses it. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { type EdgeGoal, SAVING } from "../apps/objects/drain/drain-message.ts";
import { describeWaitingEdges } from "../apps/objects/drain/edge-reasons.ts";
import type { EdgeProgress } from "../apps/objects/drain/machine-drains.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import type { EdgeFacts } from "./core/handover-machine.ts";

type Backend = Pick<ObjectBackend, "get" | "awaitEdges">;

/** With the goal `drained`, the machine is either cordoned or removed. */
interface WatchTarget {
  readonly id: string;
  readonly goal: Exclude<EdgeGoal, "removed"> | "drained";
}

export class EdgeWatch {
  /** The result of the last round of polls, or null while the edges are about to report. */
  facts: EdgeFacts | null = null;
  edges: readonly EdgeProgress[] = [];
  /** Resolves when the edges have confirmed, or soon after `signal` aborts. Never rejects. */
  readonly finished: Promise<void>;
  /** Number of rounds in progress on this thread, and the watches that wait for one to finish. */
  static #rounds = 0;
  static readonly #queue: (() => void)[] = [];

  constructor(backend: Backend, target: WatchTarget, signal: AbortSignal) {
    this.finished = this.#run(backend, target, signal);
  }

  async #run(backend: Backend, target: WatchTarget, signal: AbortSignal): Promise<void> {
    while (!signal.aborted && this.facts?.reason !== null) {
      if (EdgeWatch.#rounds < ROUNDS_MAX) EdgeWatch.#rounds += 1;
      else await new Promise<void>((resolve) => EdgeWatch.#queue.push(resolve));
      try {
        if (!signal.aborted) this.facts = await this.#poll(backend, target);
      } catch (error) {
        this.facts = { reason: errorText(error), streams: 0 };
      }
      const resume = EdgeWatch.#queue.shift();
      if (resume) resume();
      else EdgeWatch.#rounds -= 1;
      if (this.facts?.reason !== null) await sleep(PAUSE_MS, null, { ref: false });
    }
  }

  async #poll(backend: Backend, { id, goal }: WatchTarget): Promise<EdgeFacts | null> {
    const isCordoned = goal === "drained" && (await backend.get("machines", id)) !== null;
    const polled = isCordoned ? undefined : goal === "drained" ? "removed" : goal;
    const { isDrained, edges } = await backend.awaitEdges(
      id,
      AbortSignal.timeout(ROUND_MS),
      polled,
    );
    this.edges = edges;
    if (isDrained) return { reason: null, streams: 0 };
    const open = edges.filter(({ state }) => state !== "drained" && state !== "down");
    if (open.some(({ reason }) => reason === SAVING)) return null;
    const streams = open.every(({ hasOnlyStreams }) => hasOnlyStreams)
      ? open.reduce((sum, { inFlight }) => sum + (inFlight ?? 0), 0)
      : 0;
    return { reason: describeWaitingEdges(edges), streams };
  }
}

/** Returns the warnings about the edges whose confirmation is missing or incomplete. */
export function describeUnconfirmed(edges: readonly EdgeProgress[]): string[] {
  return edges.flatMap(({ node, state, reason, isUnsaved }) => {
    if (state === "down") return `edge ${node} was skipped: ${reason ?? "it is down"}`;
    if (!isUnsaved) return [];
    return `${node} has not saved its routing table yet, so its standby process may still use the old address`;
  });
}

/** Duration of a round, after which the reason is updated. It covers a retry to the farthest edge. */
const ROUND_MS = 1_000;
const PAUSE_MS = 50;
/** Each round polls every edge, and an edge handles 256 polls at a time. */
const ROUNDS_MAX = 128;
