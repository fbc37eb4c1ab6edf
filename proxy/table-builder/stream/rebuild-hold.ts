/**
 * Keeps the old routing table in use while a replica is rebuilt (its database is replaced and
 * refilled). `routing/table/generation-hold.ts` decides when to switch to the new rows.
 *
 * A marker file next to the database indicates that a rebuild is in progress. It is deleted after
 * the switchover. An operator can delete it earlier to force the switchover.
 */
import { existsSync, rmSync } from "node:fs";
import type { Logger } from "#base/logger.ts";
import type { ChangeStreamEvent } from "#replica/types.ts";
import { GenerationHold, type TableInUse } from "#routing/table/generation-hold.ts";

/** Returns the path of the marker file that exists during a replica rebuild. */
export function rebuildMarkerOf(databasePath: string): string {
  return `${databasePath}.rebuilding`;
}

interface RebuildHoldOptions {
  readonly databasePath: string;
  /** Describes the routing table in use, which does not change during a replica rebuild. */
  readonly inUse: () => Promise<TableInUse>;
  /** Applies an event that switches the routing table to the new rows. */
  readonly changeOver: (event: ChangeStreamEvent) => void;
  readonly log: Logger;
}

export class RebuildHold {
  readonly #options: RebuildHoldOptions;
  readonly #marker: string;
  readonly #hold = new GenerationHold();
  #timer: NodeJS.Timeout | null = null;

  constructor(options: RebuildHoldOptions) {
    this.#options = options;
    this.#marker = rebuildMarkerOf(options.databasePath);
  }

  /** Whether the old routing table is being kept in use. */
  get isOn(): boolean {
    return this.#hold.isOn;
  }

  /**
   * Filters a change stream event, and returns the events that may be applied to the routing table
   * now. Call `begin` before passing a `reset` event.
   */
  take(event: ChangeStreamEvent): readonly ChangeStreamEvent[] {
    const wasOn = this.#hold.isOn;
    const events = this.#hold.filterEvent(event);
    if (wasOn && !this.#hold.isOn) this.#changedOver();
    return events;
  }

  /** Stops polling the marker file. */
  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
  }

  /** Starts keeping the old routing table if a reset is part of a replica rebuild. */
  async begin(): Promise<void> {
    this.stop();
    this.#hold.begin(existsSync(this.#marker) ? await this.#options.inUse() : null);
    if (!this.#hold.isOn) return;
    this.#options.log.info?.(
      "rebuild-held",
      "the replica's database is being rebuilt (patina rebuild); requests use the previous" +
        " routing table until that finishes",
    );
    let looks = 0;
    this.#timer = setInterval(() => this.#poll(++looks), POLL_MS);
    this.#timer.unref();
  }

  #poll(looks: number): void {
    if (!this.#hold.hasCaughtUp) return;
    if (existsSync(this.#marker)) {
      if (looks % POLLS_PER_LINE === 0) this.#logMissing();
      return;
    }
    const events = this.#hold.end();
    this.#changedOver();
    for (const event of events) this.#options.changeOver(event);
  }

  #logMissing(): void {
    const hosts = this.#hold.missingHosts;
    const text = `the rebuild is waiting for ${hosts.length} hosts to finish publishing their rows`;
    this.#options.log.info?.("rebuild-waits", text, { hosts: hosts.slice(0, HOSTS_IN_LINE) });
  }

  #changedOver(): void {
    this.stop();
    rmSync(this.#marker, { force: true });
    const { machines } = this.#hold;
    const text = "the rebuild has finished; the routing table uses the new cluster generation";
    this.#options.log.info?.("rebuild-done", text, { machines });
  }
}

/** Interval for polling the marker file. */
const POLL_MS = 500;
/** Logs the missing hosts once a minute. */
const POLLS_PER_LINE = 120;
const HOSTS_IN_LINE = 10;
