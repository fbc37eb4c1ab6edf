/**
 * Writes statuses to the API server, at a limited rate. Only the latest update of each object is written, and
 * only if the object has not changed since, which protects the entries of other controllers.
 */
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import { type ApiClient, hasStatus } from "./api-client.ts";
import { objectPath } from "./api-paths.ts";
import type { StatusUpdate } from "./core/model.ts";
import { splitId } from "./core/resources.ts";

/** The recent writes of one generation of an object. */
interface History {
  readonly generation: number | undefined;
  readonly count: number;
  readonly atMs: number;
}

export class StatusWriter {
  /** The reason why each status could not be written, by object ID. */
  readonly problems = new Map<string, string>();
  readonly #client: Pick<ApiClient, "call">;
  readonly #pending = new Map<string, StatusUpdate>();
  readonly #histories = new Map<string, History>();
  #sweptAtMs = 0;

  constructor(client: Pick<ApiClient, "call">) {
    this.#client = client;
  }

  update(changes: ReadonlyMap<string, StatusUpdate | null>): void {
    for (const [id, update] of changes) {
      if (update !== null) this.#pending.set(id, update);
      else if (this.#pending.delete(id)) this.problems.delete(id);
    }
  }

  /** Writes a few of the updates that are due. Never rejects. */
  async writeSome(nowMs: number, signal: AbortSignal): Promise<void> {
    const due = this.#pending
      .entries()
      .filter(([id, update]) => nowMs >= this.#dueMs(id, update))
      .take(BATCH_SIZE);
    await Promise.all(due.toArray().map(([id, update]) => this.#write(id, update, nowMs, signal)));
    if (nowMs - this.#sweptAtMs < FORGET_MS) return;
    this.#sweptAtMs = nowMs;
    for (const [id, { atMs }] of this.#histories)
      if (nowMs - atMs > FORGET_MS) this.#histories.delete(id);
  }

  /** The delay doubles with each write, in case another controller keeps reverting the status. */
  #dueMs(id: string, { generation }: StatusUpdate): number {
    const history = this.#histories.get(id);
    if (history === undefined || history.generation !== generation) return 0;
    return history.atMs + backoffMs(history.count, WRITE_BACKOFF);
  }

  async #write(id: string, update: StatusUpdate, atMs: number, signal: AbortSignal): Promise<void> {
    const { resourceVersion, generation, status } = update;
    const before = this.#histories.get(id);
    const isRepeated = before && before.generation === generation && atMs - before.atMs < FORGET_MS;
    this.#histories.set(id, { generation, count: isRepeated ? before.count + 1 : 0, atMs });
    try {
      const body = { metadata: { resourceVersion }, status };
      await this.#client.call(`${objectPath(...splitId(id))}/status`, {
        method: "PATCH",
        body,
        signal,
      });
    } catch (error) {
      // After 404 and 409, the watch delivers the change that caused them, and with it a new update.
      if (!hasStatus(error, 404, 409) && this.#pending.has(id))
        return void this.problems.set(
          id,
          `${id}: its status cannot be written: ${errorText(error)}`,
        );
    }
    this.problems.delete(id);
    if (this.#pending.get(id) === update) this.#pending.delete(id);
  }
}

/** Time between two calls of `writeSome`, which limits the writes to 100 per second. */
export const STATUS_PERIOD_MS = 50;
const BATCH_SIZE = 5;
const WRITE_BACKOFF = { firstMs: 100, maxMs: 5_000 };
const FORGET_MS = 15_000;
