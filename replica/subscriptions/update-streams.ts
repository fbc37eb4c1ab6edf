/**
 * Streams that report which rows of a table change. The store sends each table's updates once,
 * regardless of the number of readers. The API thread then forwards them to each reader at its own
 * pace.
 */
import { randomUUID } from "node:crypto";
import type { PatinaError } from "#base/errors.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import { subscriptionError } from "./errors.ts";
import { Reader } from "./reader.ts";
import { ReaderStream } from "./reader-stream.ts";
import type { SubscriptionLimits } from "./subscription-messages.ts";
import type { LineStream } from "./subscription-worker-handle.ts";

export class UpdateStreams {
  readonly #store: Pick<StoreClient, "watchTable">;
  readonly #limits: SubscriptionLimits;
  readonly #topicByTable = new Map<string, Topic>();
  #count = 0;
  #isClosed = false;

  constructor(store: Pick<StoreClient, "watchTable">, limits: SubscriptionLimits) {
    this.#store = store;
    this.#limits = limits;
  }

  /** Number of streams that are open or being opened. */
  get count(): number {
    return this.#count;
  }

  /**
   * Opens a stream of a table's future changes. Rejects with `SUBSCRIPTION_TABLE`,
   * `SUBSCRIPTION_LOST` or `STORE_CLOSED`.
   */
  async open(table: string): Promise<LineStream> {
    if (this.#isClosed) throw lost("the replica is shutting down");
    const topic = this.#topicByTable.get(table) ?? this.#begin(table);
    // Add the reader before awaiting the store, so that early updates are buffered and not lost.
    const { reader, texts } = this.#addReader(topic);
    try {
      if ((await topic.watch) !== null) return { queryId: topic.queryId, queryHash: null, texts };
      throw subscriptionError("SUBSCRIPTION_TABLE", `table not found in schema: ${table}`);
    } catch (error) {
      reader.end();
      throw error;
    }
  }

  /** Fails every stream with `SUBSCRIPTION_LOST`. */
  close(): void {
    this.#isClosed = true;
    for (const { readers } of this.#topicByTable.values()) {
      failReaders(readers, "the replica is shutting down");
    }
  }

  #begin(table: string): Topic {
    const readers = new Map<Reader, ReaderStream>();
    const watch = this.#store.watchTable(table, {
      onLines: (text) => {
        for (const reader of readers.keys()) reader.offer(text);
      },
      onClose: () => failReaders(readers, "the store has closed"),
    });
    const topic = { table, queryId: randomUUID(), readers, watch };
    this.#topicByTable.set(table, topic);
    return topic;
  }

  #addReader(topic: Topic): { reader: Reader; texts: ReaderStream } {
    const { creditMax, waitingMax } = this.#limits;
    const texts = new ReaderStream({
      credit: creditMax,
      onConsumed: (size) => reader.grant(size),
      onLeave: () => reader.end(),
    });
    const reader = new Reader({
      send: (text) => texts.push(text),
      onEnd: () => {
        texts.finish(null);
        this.#count -= 1;
        topic.readers.delete(reader);
        if (topic.readers.size === 0) this.#end(topic);
      },
      credit: creditMax,
      waitingMax,
    });
    this.#count += 1;
    topic.readers.set(reader, texts);
    return { reader, texts };
  }

  #end(topic: Topic): void {
    this.#topicByTable.delete(topic.table);
    // Ignore a failed watch, because `open` has already reported the error to its caller.
    topic.watch.then(
      (watch) => watch?.close(),
      () => undefined,
    );
  }
}

interface Topic {
  readonly table: string;
  readonly queryId: string;
  readonly readers: Map<Reader, ReaderStream>;
  readonly watch: ReturnType<StoreClient["watchTable"]>;
}

function failReaders(readers: Topic["readers"], reason: string): void {
  for (const [reader, texts] of readers) {
    texts.finish(lost(reason));
    reader.end();
  }
}

function lost(text: string): PatinaError {
  return subscriptionError("SUBSCRIPTION_LOST", text);
}
