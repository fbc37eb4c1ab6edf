/**
 * The routing table of an edge that follows a simulated replica. It is built by the production code
 * in its own shared memory, and read as a data plane would read it.
 *
 * The edge may restart from the saved table. Its builder may also be replaced without a restart.
 * The new builder then fills a second buffer while the data plane keeps using the current one.
 */
import { assert } from "#base/errors.ts";
import { ImageLoad, type TableImage } from "#routing/table/memory/table-image.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import {
  allocateSharedTable,
  attachReader,
  forgetReader,
  NextTable,
  planOfNextBuilder,
  planOfReader,
  type SharedTablePlan,
} from "#routing/table/shared-table.ts";
import type { ChangeStreamEvent, RowChange } from "../types.ts";
import { HOSTNAMES, type PlatformRow, platformRowOf, type WrittenRow } from "./platform-rows.ts";

/** The routing table of one edge process. */
export class SimTable {
  /** Shared memory plan of the current builder. */
  #plan: SharedTablePlan;
  #table: RoutingTable;
  /** Reads the table as another thread would. */
  readonly #dataPlane: TableReader;

  /** `image` is the saved table to load, or null to start empty. */
  constructor(image: TableImage | null) {
    const plan = allocateSharedTable(SIZE);
    if (image !== null) load(plan, image);
    this.#plan = plan;
    this.#table = new RoutingTable({ standpoint: HERE, shared: plan });
    this.#dataPlane = attachReader(planOfReader(plan, 1));
  }

  /** Number of machines in the table that is in use. */
  get machineCount(): number {
    return this.#table.sizeInUse.machines;
  }

  /** Applies an event from the replica's change stream. */
  apply(event: ChangeStreamEvent): void {
    this.#table.apply(event.kind === "rows" ? { ...event, rows: platformRows(event.rows) } : event);
  }

  /** Returns a copy of the table as it would be saved. Call it only at a resumable watermark. */
  save(): TableImage {
    const image = this.#table.image();
    return { ...image, parts: image.parts.map((part) => part.slice()) };
  }

  /** Replaces the builder. The new one needs all rows again. */
  replaceBuilder(): void {
    forgetReader(this.#plan);
    this.#plan = planOfNextBuilder(this.#plan);
    assert(new NextTable(this.#plan).clear(), "no pick is in progress");
    this.#table = new RoutingTable({ standpoint: HERE, shared: this.#plan });
  }

  /**
   * Describes how the table's rows and the data plane's lookups differ from those of a new table
   * built from a query's rows.
   */
  differences(query: readonly WrittenRow[]): string[] {
    const rows = query.flatMap((row) => platformRowOf(row) ?? []);
    const fresh = new RoutingTable({ standpoint: HERE, shared: allocateSharedTable(SIZE) });
    const changes = rows.map((row) => ({ ...row, actorId: "", version: 1 }));
    fresh.apply({ kind: "rows", rows: changes, watermark: { databaseId: "query", dbVersion: 1 } });
    const found = differencesOf(textsOf(this.#table.rows()), textsOf(rows));
    for (const host of HOSTNAMES) {
      const [here, there] = [this.#dataPlane, fresh.reader].map((reader) => leadsTo(reader, host));
      if (here !== there)
        found.push(`${host} routes to ${here}, but to ${there} according to the query`);
    }
    return found;
  }
}

type TableReader = ReturnType<typeof attachReader>;

function load(plan: SharedTablePlan, image: TableImage): void {
  const begun = ImageLoad.begin(plan, image);
  assert(begun.ok, "an image fits a table of the size that it was saved from");
  for (const [at, part] of begun.value.parts.entries()) part.set(image.parts[at] as Uint8Array);
  begun.value.finish();
}

function platformRows(changes: readonly RowChange[]): RowChange[] {
  return changes.flatMap((change) => {
    const [pk] = change.key;
    assert(pk instanceof Uint8Array, "the model's keys are packed");
    const row = platformRowOf({ pk, columns: change.row });
    return row === null ? [] : { ...change, ...row };
  });
}

function textsOf(rows: Iterable<PlatformRow>): Map<string, string> {
  const texts = new Map<string, string>();
  for (const { table, key, row } of rows)
    texts.set(`${table} ${key.join(" ")}`, JSON.stringify(row));
  return texts;
}

function differencesOf(
  table: ReadonlyMap<string, string>,
  query: ReadonlyMap<string, string>,
): string[] {
  return [...new Set([...table.keys(), ...query.keys()])]
    .filter((id) => table.get(id) !== query.get(id))
    .map((id) => `${id}: ${table.get(id)} in the routing table, ${query.get(id)} from the query`);
}

/** Serializes a hostname's route and candidates, without their shared-memory slots. */
function leadsTo(reader: TableReader, host: string): string {
  const route = reader.routeOf(host);
  if (route === null) return "no app";
  const views = reader.candidates(host, 0).map(({ candidate, ...view }) => {
    const { cell: _cell, generation: _generation, hostCell: _hostCell, ...fields } = candidate;
    return { ...view, ...fields };
  });
  return JSON.stringify([route, views]);
}

const HERE = { region: "ams" };
/** Several times the space that a simulation's rows need. */
const SIZE = {
  bytesMax: 2 ** 18,
  servicesMax: 256,
  hostsMax: 32,
  readers: 2,
  salt: [1, 2],
} as const;
