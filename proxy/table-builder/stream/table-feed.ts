/**
 * Applies change streams (feeds of row changes) to the routing table, filters out quarantined
 * changes (`quarantine-gate.ts`), and tracks the table's position in each stream.
 */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { resolveRows } from "./resolved-rows.ts";
import { assert } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricCounter, MetricGauge, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { ChangeStreamEvent, Watermark } from "#replica/types.ts";
import type { QuarantineState } from "#routing/quarantine/quarantine.ts";
import { QuarantineGate } from "#routing/quarantine/quarantine-gate.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import type { RowChange, StreamNumber } from "#routing/types.ts";
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";

interface TableFeedOptions {
  readonly table: RoutingTable;
  readonly metrics: MetricWriter;
  readonly beat: LoopBeat;
  readonly log: Logger;
  /** The changes and origins (writing replicas) to withhold from the routing table. */
  readonly quarantine: QuarantineState;
  readonly events: {
    /** Called when newer versions of these quarantined rows have been applied. */
    superseded(ids: readonly string[]): void;
  };
  /** The value of `proxy.app_defaults`. */
  readonly defaults?: AppSettings;
  /** The change streams that feed the routing table. Defaults to stream 0 only. */
  readonly streams?: readonly StreamNumber[];
}

/** The routing table's position in one change stream. */
interface Position {
  readonly gate: QuarantineGate;
  watermark: Watermark | null;
  /** True between `reset` and `caughtUp`, when the change stream position is not valid. */
  isResetting: boolean;
  /** False until the first `caughtUp`. Until then, applying rows is part of the startup. */
  hasCaughtUp: boolean;
  /** True from `applyCopied` until the next reset. Only a reset replaces the rows that it has applied. */
  hasCopies: boolean;
}

export class TableFeed {
  readonly #options: TableFeedOptions;
  readonly #positions: ReadonlyMap<StreamNumber, Position>;
  readonly #gauges: Readonly<
    Record<"machines" | "uncounted" | "watermark" | "denied", MetricGauge>
  >;
  readonly #counts: Readonly<Record<(typeof COUNTED)[number], MetricCounter>>;
  #counted = { rows: 0, resets: 0 };

  constructor(options: TableFeedOptions) {
    this.#options = options;
    const { table, metrics, quarantine, streams = [0] } = options;
    this.#positions = new Map(
      streams.map((stream) => {
        const gate = new QuarantineGate(table, stream);
        gate.set(quarantine);
        const flags = { isResetting: false, hasCaughtUp: false, hasCopies: false };
        return [stream, { gate, watermark: null, ...flags }];
      }),
    );
    this.#gauges = {
      machines: metrics.gauge("patina_route_machines"),
      uncounted: metrics.gauge("patina_route_uncounted_services"),
      watermark: metrics.gauge("patina_route_watermark"),
      denied: metrics.gauge("patina_quarantine_denied_machines"),
    };
    this.#counts = {
      rows: metrics.counter("patina_route_rows_applied_total"),
      resets: metrics.counter("patina_route_resets_total"),
    };
  }

  /** Returns the routing table's position in a change stream. */
  watermark(stream: StreamNumber = 0): Watermark | null {
    return this.#at(stream).watermark;
  }

  /**
   * Returns the changes and origins (writing replicas) of a change stream that the quarantine
   * withholds from the routing table.
   */
  held(stream: StreamNumber = 0): QuarantineGate["held"] {
    return this.#at(stream).gate.held;
  }

  /** Returns whether any change or origin of a change stream is quarantined. */
  isQuarantining(stream: StreamNumber): boolean {
    return this.#at(stream).gate.isActive;
  }

  /**
   * Returns whether the change stream is resending all rows, in which case its position is not
   * valid.
   */
  isResetting(stream: StreamNumber = 0): boolean {
    return this.#at(stream).isResetting;
  }

  /**
   * The change stream positions to store in a snapshot, one per stream. Null if any stream is
   * resetting, needs a reset or has not started. While something is quarantined, the version is 0, because the
   * quarantine may have ended by the time a later process loads the snapshot.
   */
  get resumePoints(): readonly Watermark[] | null {
    const points = [...this.#positions.values()].flatMap((position) => {
      const { gate, watermark, isResetting, hasCopies } = position;
      if (isResetting || hasCopies || watermark === null) return [];
      return gate.isActive ? { ...watermark, dbVersion: 0 } : watermark;
    });
    return points.length < this.#positions.size ? null : points;
  }

  /**
   * A token that changes whenever the routing table or one of its change stream positions may have
   * changed.
   */
  get position(): string {
    const versions = [...this.#positions.values()].map((one) => one.watermark?.dbVersion ?? 0);
    const { stats, removalChanges } = this.#options.table;
    return [...versions, stats.rowsApplied, removalChanges].join(" ");
  }

  /**
   * Returns the position from which to open a change stream, or null to request all rows. All rows
   * are needed while something is quarantined, because the initial table has no row versions and
   * the stream would not resend the changes that were denied before this startup.
   */
  startPoint(stream: StreamNumber = 0): Watermark | null {
    const { gate, watermark, isResetting, hasCopies } = this.#at(stream);
    return gate.isActive || isResetting || hasCopies ? null : watermark;
  }

  /**
   * Resumes from a routing table that was loaded from a snapshot, given its position in each change
   * stream.
   */
  resume(watermarks: readonly Watermark[]): void {
    const { table, beat } = this.#options;
    // The previous process may have had an additional source.
    table.keepOnly([...this.#positions.keys()]);
    for (const [stream, position] of this.#positions) {
      const watermark = watermarks[stream];
      if (watermark === undefined) continue;
      const rows = position.gate.replaced();
      if (rows.length > 0) {
        beat.enter("load");
        table.apply({ kind: "rows", rows, watermark }, stream);
        beat.done();
      }
      position.watermark = watermark;
    }
    this.#report();
  }

  /** Adds some or all of a change stream's initial rows from its database, as of the position `watermark`. */
  load(
    {
      rows: stored,
      watermark,
    }: { readonly rows: readonly RowChange[]; readonly watermark: Watermark },
    stream: StreamNumber,
  ): void {
    const { table, beat } = this.#options;
    const position = this.#at(stream);
    beat.enter("load");
    const { gate } = position;
    const rows = resolveRows(stored, this.#options.defaults);
    const admitted = gate.isActive ? rows.flatMap((row) => gate.admitFirst(row) ?? []) : rows;
    table.apply({ kind: "rows", rows: admitted, watermark }, stream);
    beat.advanceStartup();
    beat.done();
    position.watermark = watermark;
    this.#report();
  }

  /** Applies rows that come from the saved routing table of another process, and keeps the position. */
  applyCopied(rows: readonly RowChange[], stream: StreamNumber): void {
    const { table, beat } = this.#options;
    const position = this.#at(stream);
    position.hasCopies = true;
    beat.enter("apply");
    // A new object makes `WakeForwarder` discard a pending response, whose rows may be older.
    position.watermark &&= { ...position.watermark };
    const watermark = position.watermark ?? { databaseId: "", dbVersion: 0 };
    table.apply({ kind: "rows", rows, watermark }, stream);
    this.#report();
    beat.done();
    beat.enter("steady");
  }

  /** Updates the quarantine state. */
  setQuarantine(state: QuarantineState): void {
    for (const { gate } of this.#positions.values()) gate.set(state);
    this.#report();
  }

  /** Runs `RoutingTable.prepare` under the watchdog's time budget for applying changes. */
  *prepare(event: ChangeStreamEvent, stream: StreamNumber): Generator<void> {
    const { table, beat } = this.#options;
    const steps = table.prepare(event, stream);
    for (;;) {
      beat.enter("apply");
      const { done } = steps.next();
      beat.done();
      beat.enter("steady");
      if (done === true) return;
      yield;
    }
  }

  /** Applies one change stream event. */
  apply(event: ChangeStreamEvent, stream: StreamNumber = 0): void {
    const { table, beat, log, events } = this.#options;
    const position = this.#at(stream);
    const { gate } = position;
    beat.enter("apply");
    if (event.kind !== "rows") position.isResetting = event.kind === "reset";
    if (event.kind === "reset") {
      log.info?.("change-stream-reset", event.reason);
      gate.began();
      position.hasCopies = false;
    } else {
      position.watermark = event.watermark;
    }
    table.apply(
      event.kind === "rows" ? { ...event, rows: this.#admit(event.rows, gate) } : event,
      stream,
    );
    if (!position.hasCaughtUp) beat.advanceStartup();
    position.hasCaughtUp ||= event.kind === "caughtUp";
    if (event.kind === "caughtUp") gate.caughtUp();
    const superseded = gate.drainSuperseded();
    if (superseded.length > 0) events.superseded(superseded);
    this.#report();
    beat.done();
    beat.enter("steady");
  }

  #admit(stored: readonly RowChange[], gate: QuarantineGate): readonly RowChange[] {
    const { table, defaults } = this.#options;
    const rows = resolveRows(stored, defaults);
    const isAdmitted = !gate.isActive && table.denied.size === 0;
    return isAdmitted ? rows : rows.flatMap((row) => gate.admit(row) ?? []);
  }

  #at(stream: StreamNumber): Position {
    const position = this.#positions.get(stream);
    assert(position !== undefined, "the feed was not created for this stream");
    return position;
  }

  #report(): void {
    const { table } = this.#options;
    const { rowsApplied: rows, resets } = table.stats;
    const counted = { rows, resets };
    for (const name of COUNTED) this.#counts[name].add(counted[name] - this.#counted[name]);
    this.#counted = counted;
    this.#gauges.denied.set(table.denied.size);
    this.#gauges.machines.set(table.machineCount);
    this.#gauges.uncounted.set(table.stats.uncounted);
    this.#gauges.watermark.set(this.watermark()?.dbVersion ?? 0);
  }
}

const COUNTED = ["rows", "resets"] as const;
