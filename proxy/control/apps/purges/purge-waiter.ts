/**
 * Waits until the edges have confirmed a purge. Only an edge can reach the edges of other regions, so a
 * worker host requests the progress from one of them, and an edge responds to such requests.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { DirectMessages } from "#replica/types.ts";
import type { EdgeConfirmation, PurgeId } from "../../../filters/cache/purge-messages.ts";
import { pollUntil } from "../../polling.ts";
import { type OpenRequest, RequestChannel } from "../../request-channel.ts";
import {
  type EdgesMessage,
  type PurgeMessage,
  splitEdges,
  SURVEY_TOPIC,
} from "./confirmation-messages.ts";
import type { ListEdges } from "./edge-list.ts";

interface PurgeWaiterOptions {
  readonly direct: DirectMessages;
  readonly listEdges: ListEdges;
  /** See `EdgeSurvey.poll`. Null on a worker host. */
  readonly pollEdges: ((id: PurgeId) => Promise<readonly EdgeConfirmation[]>) | null;
  readonly log: Logger;
}

interface PurgeProgress {
  readonly isConfirmed: boolean;
  /** Sorted by name. */
  readonly edges: readonly EdgeConfirmation[];
}

interface Wait {
  readonly id: PurgeId;
  /** Edges that are down must confirm too. */
  readonly requiresAll: boolean;
  readonly stateByNode: Map<string, EdgeConfirmation["state"]>;
  /** The number of edges on the platform, or null until an edge has reported it. */
  total: number | null;
  /** Selects the edge that a worker host queries. */
  edgeIndex: number;
  /** The time of the oldest query that has no response yet. */
  queriedAtMs: number | null;
}

export class PurgeWaiter {
  readonly #options: PurgeWaiterOptions;
  readonly #channel: RequestChannel<PurgeMessage<"survey">, EdgesMessage>;
  #isStopped = false;

  constructor(options: PurgeWaiterOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(SURVEY_TOPIC, {
      direct: options.direct,
      serve: async ({ id }) => splitEdges(id, (await this.#poll(id)) ?? []),
    });
  }

  /** Returns when every required edge has confirmed, `signal` aborts or the replica stops. */
  async wait(id: PurgeId, signal: AbortSignal, requiresAll = false): Promise<PurgeProgress> {
    const edgeIndex = Math.floor(Math.random() * 2 ** 16);
    const wait: Wait = {
      id,
      requiresAll,
      stateByNode: new Map(),
      total: null,
      edgeIndex,
      queriedAtMs: null,
    };
    using survey = this.#channel.open({ kind: "survey", id }, (part) => addEdges(wait, part));
    await pollUntil(POLL_BACKOFF, async () => {
      if (!isConfirmed(wait) && !this.#isStopped) await this.#query(wait, survey);
      return isConfirmed(wait) || signal.aborted || this.#isStopped ? wait : undefined;
    });
    const edges = Array.from(wait.stateByNode, ([node, state]) => ({ node, state }));
    edges.sort((a, b) => (a.node < b.node ? -1 : 1));
    return { isConfirmed: isConfirmed(wait), edges };
  }

  stop(): void {
    this.#isStopped = true;
    this.#channel.close();
  }

  async #query(wait: Wait, survey: OpenRequest): Promise<void> {
    const { direct, listEdges, pollEdges } = this.#options;
    if (pollEdges !== null) {
      const edges = await this.#poll(wait.id);
      if (edges !== null) addEdges(wait, { total: edges.length, edges });
      return;
    }
    const members = new Set(direct.members());
    const edges = await listEdges();
    if (wait.total === null) {
      for (const { id, actorId } of edges)
        wait.stateByNode.set(id, members.has(actorId) ? "pending" : "down");
    }
    const nowMs = performance.now();
    // A stalled edge never responds.
    if (nowMs - (wait.queriedAtMs ??= nowMs) >= RESPONSE_MS_MAX) {
      wait.edgeIndex += 1;
      wait.queriedAtMs = nowMs;
    }
    const live = edges.filter(({ actorId }) => members.has(actorId));
    const edge = live[wait.edgeIndex % live.length];
    if (edge !== undefined) survey.send(edge.actorId);
  }

  /** Returns null if this host cannot poll the edges now. */
  async #poll(id: PurgeId): Promise<readonly EdgeConfirmation[] | null> {
    try {
      return (await this.#options.pollEdges?.(id)) ?? null;
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      this.#options.log.debug?.("poll-unanswered", errorText(error));
      return null;
    }
  }
}

function addEdges(wait: Wait, { total, edges }: Pick<EdgesMessage, "total" | "edges">): void {
  // If an edge has joined or left, the list is collected again.
  if (wait.total !== total) wait.stateByNode.clear();
  wait.total = total;
  wait.queriedAtMs = null;
  for (const { node, state } of edges) {
    if (wait.stateByNode.get(node) !== "confirmed") wait.stateByNode.set(node, state);
  }
}

/** By default, an edge that is down is skipped, because it applies the purge when it returns. */
function isConfirmed({ requiresAll, stateByNode, total }: Wait): boolean {
  const isComplete = total !== null && stateByNode.size >= total;
  return (
    isComplete &&
    stateByNode
      .values()
      .every((state) => state === "confirmed" || (state === "down" && !requiresAll))
  );
}

const POLL_BACKOFF = { firstMs: 5, maxMs: 500, factor: 1.5 };
const RESPONSE_MS_MAX = 200;
