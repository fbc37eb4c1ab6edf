/**
 * A host with a real store, object backend, change stream and routing table, but without threads or a network.
 * It can run the code of the previous release on the same database.
 */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { assert } from "#base/errors.ts";
import {
  createObjectBackend,
  type ObjectBackend,
} from "#proxy/control/apps/objects/object-backend.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { resolveRows } from "#proxy/table-builder/stream/resolved-rows.ts";
import { readSchemaFolder } from "#replica/database/schema-folder.ts";
import { AccessReader } from "#replica/store/access/access-reader.ts";
import { RowReader } from "#replica/store/change-stream/row-reader.ts";
import { readCrrTables } from "#replica/store/crsqlite/crr-tables.ts";
import type { StoreFolder } from "#replica/store/store-fixture.ts";
import { Store } from "#replica/store/store.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { LocalCommit } from "#replica/types.ts";
import { RegionNames } from "#routing/regions/region-names.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { rowsEvent } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { ROOT } from "../../support/source-tree.ts";
import { refusalsOf } from "./refusals.ts";

export const APP = "shop";
export const REGION = "ams";
export const HOSTNAME = "shop.test";

/** The modules in which releases differ. */
export interface Release {
  readonly Store: typeof Store;
  readonly RowReader: typeof RowReader;
  readonly createObjectBackend: typeof createObjectBackend;
}

export const CURRENT: Release = { Store, RowReader, createObjectBackend };

/** Imports the release in the directory that `earlierTree` has returned. */
export async function loadRelease(root: string): Promise<Release> {
  const paths = [
    "replica/store/store.ts",
    "replica/store/change-stream/row-reader.ts",
    "proxy/control/apps/objects/object-backend.ts",
  ];
  const urls = paths.map((path) => pathToFileURL(join(root, path)).href);
  return Object.assign({}, ...(await Promise.all(urls.map((url) => import(url))))) as Release;
}

/** How an edge treats the app: the requests that it refuses, if it serves any. */
export type Served = number | "closed" | "unreachable";

interface Surroundings {
  readonly folder: StoreFolder;
  readonly wallMs: () => number;
  readonly onCommit: (host: AccessHost, commit: LocalCommit) => void;
}

export class AccessHost {
  readonly name: string;
  release: Release;
  store!: Store;
  backend!: ObjectBackend;
  readonly #surroundings: Surroundings;
  #access!: AccessReader;
  #edge!: () => RoutingTable;

  constructor(name: string, release: Release, surroundings: Surroundings) {
    this.name = name;
    this.release = release;
    this.#surroundings = surroundings;
    this.#open();
  }

  get isCurrent(): boolean {
    return this.release === CURRENT;
  }

  /** The host that owns the app, as a condition for a write. */
  get asOwner(): { takeOverFrom?: string } {
    const takeOverFrom = this.store.objects.get("apps", APP)?.nodeId;
    return takeOverFrom === undefined ? {} : { takeOverFrom };
  }

  /** Reads the app's versions as this release does, whichever release the host runs. */
  history() {
    return this.#access.history(APP);
  }

  /** Applies the change stream to the routing table first. */
  served(): Served {
    const table = this.#edge();
    if (table.pick(HOSTNAME, [], 0).candidate === null) return "unreachable";
    const served = refusalsOf(table.reader.settingsOf(HOSTNAME)?.column ?? null);
    const [row] = new RegionNames(table.region, REGION).rowsOfBoth({ table: "apps", key: [APP] });
    const published = refusalsOf((row?.["settings"] ?? null) as string | null);
    assert(
      served === "closed" || published === served,
      "a region must publish the rules that it applies",
    );
    return served;
  }

  sql(sql: string, ...params: string[]): void {
    const { commit } = this.store.transact([{ sql, params }], this.#stamp());
    if (commit !== null) this.#surroundings.onCommit(this, commit);
  }

  restart(release = this.release): void {
    this.store.close();
    this.release = release;
    this.#open();
  }

  #open(): void {
    const { folder, wallMs, onCommit } = this.#surroundings;
    const clocks = { nowMs: () => 0, wallMs };
    this.store = new this.release.Store(folder.options(this.name, { schemaFiles }), clocks);
    this.backend = this.release.createObjectBackend({
      store: clientOf(this.store),
      settings: APP_SETTINGS,
      isProtectedOwner: () => false,
      onCommit: (commit: LocalCommit) => onCommit(this, commit),
      stamp: () => this.#stamp(),
    } as unknown as Parameters<Release["createObjectBackend"]>[0]);
    const database = this.store.databaseForTests;
    this.#access = new AccessReader(database, readCrrTables(database));
    this.#edge = this.#openEdge();
  }

  #openEdge(): () => RoutingTable {
    const { databaseForTests: database, ledger } = this.store;
    const reader = new this.release.RowReader({
      database,
      tables: readCrrTables(database),
      ledger,
    });
    const table = new RoutingTable({ standpoint: { region: REGION } });
    let from = 0;
    return () => {
      const rows = reader.changedIn({ from, to: ledger.lastLocal }, 1e9) as RowChange[];
      if (rows.length > 0) table.apply(rowsEvent(resolveRows(rows)));
      from = ledger.lastLocal;
      return table;
    };
  }

  /** Returns an NTP64 timestamp. */
  #stamp(): bigint {
    return BigInt(Math.trunc(this.#surroundings.wallMs() / 1000)) << 32n;
  }
}

/** Calls a store directly, instead of through its thread. */
function clientOf(store: Store): StoreClient {
  const own: Partial<Record<string | symbol, unknown>> = {
    actorId: store.actorId,
    getObject: async (...args: Parameters<Store["objects"]["get"]>) => store.objects.get(...args),
    readAccess: async (appId: string) => store.objects.access.read(appId, store.nodeId),
    putMachine: async (machine: MachineDocument, ts: bigint) => ({
      commit: store.putObject("machines", machine, ts),
    }),
  };
  return new Proxy({} as StoreClient, {
    get: (_, name) =>
      own[name] ??
      (async (...args: unknown[]) => Reflect.apply(Reflect.get(store, name), store, args)),
  });
}

const schemaFiles = readSchemaFolder(join(ROOT, "replica/schema"));
