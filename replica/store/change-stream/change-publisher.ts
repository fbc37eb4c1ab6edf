/**
 * Publishes commits from the store worker (the SQLite thread) as a change stream, an ordered feed
 * of row changes. It connects change stream readers' ports to
 * `core/change-stream/stream-publisher.ts`, which decides what each reader is sent, and also drives
 * the per-table update feeds of the HTTP API and the commit watchers.
 */
import type { MessagePort } from "node:worker_threads";
import {
  StreamPublisher,
  type PublisherStats,
  type StreamSource,
  type StreamStart,
} from "../../core/change-stream/stream-publisher.ts";
import { CommitWatchers } from "./commit-watchers.ts";
import type { PageCursor } from "./row-reader.ts";
import { RowUpdates, type UpdatesSource } from "./row-updates.ts";

/** The data source for both the change stream and the API's per-table update feeds. */
type PublisherSource = StreamSource<PageCursor> & UpdatesSource;

export class ChangePublisher {
  /** Subscribers that are only notified that a commit happened. */
  readonly watchers = new CommitWatchers();
  /**
   * Decides what each change stream reader is sent. Tests add readers here directly, without ports.
   */
  readonly streams: StreamPublisher<PageCursor>;
  /** Subscribers that receive the keys of changed rows. */
  readonly updates: RowUpdates;
  readonly #ports = new Set<MessagePort>();
  #position: () => number;

  constructor(source: PublisherSource) {
    this.streams = new StreamPublisher(source);
    this.updates = new RowUpdates(source);
    this.#position = source.position;
  }

  get stats(): PublisherStats {
    return this.streams.stats;
  }

  /**
   * Switches to a new source after a schema change. Every change stream reader is reset, because
   * rows may have different columns.
   */
  replaceSource(source: PublisherSource): void {
    this.#position = source.position;
    this.streams.replaceSource(source);
    this.updates.replaceSource(source);
    this.watchers.committed(this.#position());
  }

  /** Adds a change stream reader. `onWork` is called whenever `step` may have work to do. */
  subscribe(port: MessagePort, start: StreamStart, onWork: () => void): void {
    const reader = this.streams.add(start, (event) => port.postMessage(event));
    this.#ports.add(port);
    port.on("message", (credit: number) => {
      reader.grant(credit);
      onWork();
    });
    port.on("close", () => {
      this.#ports.delete(port);
      reader.end();
    });
    onWork();
  }

  /**
   * Sends the new changes to every reader that is caught up. Call this after each commit, with the
   * tables that it changed if they are known.
   */
  committed(tables: ReadonlySet<string> | null = null): void {
    this.updates.committed(tables);
    this.streams.committed();
    this.watchers.committed(this.#position());
  }

  /**
   * Returns true if a change stream reader has pages pending and the flow control credit to receive
   * one.
   */
  hasWork(): boolean {
    return this.streams.hasWork() || this.updates.hasWork();
  }

  /** Sends one page of rows to each change stream reader that has pages pending. */
  step(): void {
    this.streams.step();
    this.updates.step();
  }

  close(): void {
    for (const port of this.#ports) port.close();
    this.#ports.clear();
    this.updates.close();
    this.watchers.close();
  }
}
