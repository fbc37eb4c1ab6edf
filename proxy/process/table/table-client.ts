/**
 * The main thread's client for the thread that builds the routing table
 * (`threads/table-thread.ts`).
 */
import { Worker, type MessagePort } from "node:worker_threads";
import { CallChannel } from "#base/call-channel.ts";
import { PatinaError } from "#base/errors.ts";
import { smallHeap } from "#watchdog/thread-heap.ts";
import type { Statement } from "#replica/types.ts";
import type { TableQuery } from "../../table-builder/edge-query.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import type { QuarantineState } from "#routing/quarantine/quarantine.ts";
import type { FirstTable } from "../../table-builder/saved-table/first-table.ts";
import type { TableInit } from "../../table-builder/table-worker.ts";
import type { TableUpdate } from "../../data-plane/updates.ts";
import type {
  SourceName,
  TableCall,
  TableCommand,
  TableThreadEvent,
} from "../../table-builder/table-messages.ts";
import type { TableThreadData } from "../threads/messages.ts";

/** Notifications from the thread that builds the routing table. */
interface TableClientEvents {
  /** Called when newer versions of these quarantined rows have been applied. */
  superseded(ids: readonly string[]): void;
  /** Called when a batch that was blamed for a stall has been applied row by row. */
  cautionEnded(): void;
  /** Called with statements to run in the global cluster. */
  sendToGlobal(statements: readonly Statement[]): void;
  /** Called when the thread cannot continue because of a known error with a code. */
  failed(error: PatinaError): void;
  /** Called when the thread exits with an uncaught exception. */
  crashed(error: unknown): void;
}

/** Describes the initial routing table. `isOfUse` is true if it contains at least one machine. */
export type LoadedTable = FirstTable & { readonly isOfUse: boolean };

/**
 * Thrown if the thread that builds the routing table has exited, or is about to exit, before it
 * responds to a call.
 */
export class TableEndedError extends Error {}

export interface CaughtUpOptions {
  readonly orHeld?: boolean;
  /** Defaults to the regional replica. */
  readonly source?: SourceName;
}

/**
 * Converts a `TableEndedError` to null and rethrows other errors. The reason for the thread's exit
 * is reported elsewhere.
 */
export function ignoreThreadExit(error: unknown): null {
  if (error instanceof TableEndedError) return null;
  throw error;
}

export class TableClient {
  readonly #worker: Worker;
  readonly #ended: Promise<void>;
  readonly #calls = new CallChannel<TableCall, unknown>({
    send: (id, call) => this.#post({ kind: "call", id, call }),
  });
  #isEnding = false;

  constructor(data: TableThreadData, events: TableClientEvents) {
    this.#worker = new Worker(new URL("../threads/table-thread.ts", import.meta.url), {
      name: data.loop,
      workerData: data,
      resourceLimits: smallHeap(YOUNG_GENERATION_MIB),
    });
    this.#worker.on("message", (event: TableThreadEvent) => {
      switch (event.kind) {
        case "answer":
          return void this.#calls.resolve(event.id, event.value);
        case "refused":
          return void this.#calls.reject(event.id, new PatinaError(event.code, event.message));
        case "superseded":
          return events.superseded(event.ids);
        case "publishGlobal":
          return events.sendToGlobal(event.statements);
        case "cautionEnded":
          return events.cautionEnded();
        case "failed":
          return events.failed(new PatinaError(event.code, event.message));
      }
    });
    this.#worker.on("error", (error) => events.crashed(error));
    this.#ended = new Promise((resolve) => this.#worker.once("exit", () => resolve()));
    void this.#ended.then(() => this.#rejectAll());
  }

  /** Sends an update to the thread that builds the routing table. */
  send(update: TableUpdate): void {
    this.#post({ kind: "update", update });
  }

  /** Sends a wake request through the process that has replaced this one. */
  forwardWake(request: WakeRequest): void {
    this.#post(request);
  }

  /** Subscribes the routing table to the regional or global database through a dedicated port. */
  follow(storePort: MessagePort, source: SourceName): void {
    this.#post({ kind: "follow", storePort, source }, [storePort]);
  }

  /**
   * Initializes the routing table. Must be the first call. Resolves with null if the table starts
   * empty.
   */
  async begin(quarantine: QuarantineState, beginning: TableInit): Promise<LoadedTable | null> {
    return (await this.#call({ name: "begin", quarantine, ...beginning })) as LoadedTable | null;
  }

  /**
   * Resolves when the routing table is up to date (see `RouteBuilder.caughtUp`). Rejects with
   * `STORE_CLOSED` if the store closes.
   */
  async caughtUp({ orHeld = false, source = "replica" }: CaughtUpOptions = {}): Promise<boolean> {
    return (await this.#call({ name: "caughtUp", orHeld, source })) as boolean;
  }

  /** Stops following the regional or global database. The routing table keeps its rows. */
  async pause(source: SourceName): Promise<void> {
    await this.#call({ name: "pause", source });
  }

  /** Starts saving periodic snapshots of the routing table. */
  async startSaving(): Promise<void> {
    await this.#call({ name: "startSaving" });
  }

  /** Saves a snapshot now if the routing table has changed. */
  async saveNow(): Promise<void> {
    await this.#call({ name: "saveNow" });
  }

  /** Saves a final snapshot of the routing table and stops saving until the next `startSaving`. */
  async stopSaving(): Promise<void> {
    await this.#call({ name: "stopSaving" });
  }

  /** See `TableWorker.followSaves`. */
  async followSaves(): Promise<void> {
    await this.#call({ name: "followSaves" });
  }

  /** Runs an admin query against the routing table. */
  async ask(question: TableQuery): Promise<unknown> {
    return await this.#call({ name: "ask", question });
  }

  /** Stops the thread after it has finished its current work. The routing table stays usable. */
  async stop(): Promise<void> {
    if (!this.#isEnding) {
      const stopping = this.#call({ name: "stop" });
      this.#isEnding = true;
      await stopping.catch(ignoreThreadExit);
    }
    await this.#ended;
  }

  /** Whether `stop` or `end` was called. */
  get isEnding(): boolean {
    return this.#isEnding;
  }

  /** Terminates the thread immediately. Native code that does not return delays the termination. */
  async end(): Promise<void> {
    this.#isEnding = true;
    this.#rejectAll();
    await this.#worker.terminate();
    await this.#ended;
  }

  #rejectAll(): void {
    this.#isEnding = true;
    this.#calls.close(() => new TableEndedError("the table thread has exited"));
  }

  #post(command: TableCommand, transfer: readonly MessagePort[] = []): void {
    this.#worker.postMessage(command, [...transfer]);
  }

  async #call(call: TableCall): Promise<unknown> {
    if (this.#isEnding) throw new TableEndedError("the table thread is exiting");
    return await this.#calls.call(call);
  }
}

/**
 * Large enough for one batch of rows. V8 fills the young generation before collecting it, so a
 * larger one would waste memory.
 */
const YOUNG_GENERATION_MIB = 6;
