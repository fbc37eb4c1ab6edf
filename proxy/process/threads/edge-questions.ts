/** Sends queries from the replica thread to the edge's main thread, with a timeout. */
import { CallChannel } from "#base/call-channel.ts";
import { PatinaError } from "#base/errors.ts";
import type { EdgeQuery, ResultOf } from "../../table-builder/edge-query.ts";
import type { TableOmissions } from "#replica/types.ts";
import type { ReplicaThreadEvent } from "./messages.ts";

/**
 * Matches queries with their responses. If the main thread has stalled, a query fails instead of
 * hanging.
 */
export class EdgeQuestions {
  readonly #calls: CallChannel<EdgeQuery, unknown>;
  readonly #answerMs: number;

  /** `answerMs` is the timeout for each query. */
  constructor(sendEvent: (event: ReplicaThreadEvent) => void, answerMs = ANSWER_MS) {
    const text = `the edge's main thread did not respond within ${answerMs} ms`;
    this.#calls = new CallChannel({
      send: (id, question) => sendEvent({ kind: "ask", id, question }),
      timeout: { afterMs: answerMs, createError: () => new PatinaError("EDGE_SILENT", text) },
    });
    this.#answerMs = answerMs;
  }

  /** Sends a query and resolves with the response. Rejects with `EDGE_SILENT` on timeout. */
  ask<Query extends EdgeQuery>(question: Query): Promise<ResultOf<Query> | null> {
    return this.#calls.call(question) as Promise<ResultOf<Query> | null>;
  }

  /**
   * See `RouteBuilder.omissions`. Also returns null while the table thread is stalled or being
   * replaced.
   */
  async awaitTable(): Promise<TableOmissions | null> {
    try {
      const limitMs = this.#answerMs / 2;
      return await this.ask({ kind: "omissions", limitMs });
    } catch (error) {
      if (error instanceof PatinaError && error.code === "EDGE_SILENT") return null;
      throw error;
    }
  }

  /** Delivers the response to query `id`. A late response is ignored. */
  answered(id: number, value: unknown): void {
    this.#calls.resolve(id, value);
  }
}

/**
 * Default timeout. It exceeds the default stall budget, after which the watchdog restarts the
 * process.
 */
const ANSWER_MS = 2_000;
