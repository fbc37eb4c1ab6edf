/**
 * Reads and writes the platform's objects (nodes, apps, hostnames, and machines with their services
 * and checks) as complete documents, as the HTTP API and the publisher supply them. Only columns
 * that differ are written.
 *
 * A row belongs to the node that first wrote it, and a write by another node fails with
 * `STORE_OWNER` unless that node takes the row over. The API validates documents. This module checks
 * only for input that would damage the database.
 */
import type Database from "better-sqlite3";
import { isAttributeRow, attributeRows, withAttributes } from "#model/rows/service-attributes.ts";
import { BLOCK_LIST_ROWS, type BlockListChange, changeColumns } from "#model/rows/block-list.ts";
import { CORDON_CHECK, isCordonCheck } from "#model/rows/cordon.ts";
import {
  REGISTRATION_NODE_OFFSET,
  REGISTRATION_PREFIX,
  registrationToId,
} from "../../core/change-stream/owner-rule.ts";
import type { CheckDefinition } from "./check-definition.ts";
import { MACHINE_PARTS } from "../../core/change-stream/owner-rule.ts";
import type { ActorId, SqlValue } from "../../types.ts";
import type { CheckDefinitions } from "./check-definitions.ts";
import { hasNewAddress } from "./checked-address.ts";
import { storeError } from "../errors.ts";
import { reservedName } from "../schema/own-tables.ts";
import type { RowOwners } from "../change-stream/row-owners.ts";
import { quoteName, hideFromPlanner } from "../sql/sql-text.ts";
import { LONG_ROW_PREFIX } from "#model/settings/long-settings.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { isVersionRow, VERSION_ROW } from "#model/rows/machine-version.ts";
import { joinVia } from "#model/rows/service-via.ts";
import type { UnsettledAccess } from "#model/rows/access-versions.ts";
import type { AccessReader } from "../access/access-reader.ts";
import { AccessSweep } from "../access/access-sweep.ts";
import { AccessWrites } from "../access/access-writes.ts";
import { Cordons } from "./cordons.ts";
import { leaveSets, recordDeletion, resendDeletion } from "./deletion-records.ts";
import { GuardRows, type Route } from "./guard-rows.ts";
import {
  appIdOf,
  integer,
  type Row,
  rowValues,
  SHAPES,
  toCheck,
  toRow,
  toService,
} from "./object-columns.ts";
import { ObjectRows, type ObjectWriter, type RowWrite } from "./object-rows.ts";
import { longRowOfApp, splitSettings } from "./long-settings-rows.ts";
import {
  assertExpected,
  assertPortIsFree,
  notOwnerError,
  type ObjectAction,
  type WriteConditions,
} from "./write-conditions.ts";
import { machinePartsProblem } from "./machine-quota.ts";
import { assertCustomerMayCreate, customerError } from "./customer-writes.ts";
import { readTlsMode, releaseTlsMode, type TlsMode, writeTlsMode } from "./hostname-tls.ts";

/** The kinds of object, named as in the API's paths. */
export type ObjectKind = "nodes" | "apps" | "hostnames" | "machines";

/**
 * A worker host or an edge. `actorId` identifies its replica, and the coordinates are in degrees.
 */
export interface NodeDocument {
  readonly id: string;
  readonly actorId: string;
  readonly region: string;
  /** `worker` or `edge`. */
  readonly kind: string;
  readonly latitude: number | null;
  readonly longitude: number | null;
  readonly address: string;
}

export interface AppDocument {
  readonly id: string;
  readonly name: string;
  /**
   * Service that handles hostnames without a service of their own. Absent or null if there is none.
   */
  readonly defaultService?: string | null;
  /** The app's settings as JSON. Absent or null if it has none. */
  readonly settings?: string | null;
}

/** A compare-and-swap of the column `apps.settings`. */
export interface SettingsSwap extends Pick<WriteConditions, "access"> {
  readonly before: string | null;
  readonly after: string | null;
  /** See `WriteConditions.ofCustomer`. */
  readonly isOfCustomer?: boolean;
}

export type SwapResult = "written" | "stale" | "missing";

/** A hostname that routes to an app. `id` is the hostname itself. */
export interface HostnameDocument {
  readonly id: string;
  readonly appId: string;
  /** Target service as `appId/name`. Absent or null if the hostname does not specify one. */
  readonly service?: string | null;
  /** Absent if the hostname uses the platform's default. */
  readonly tls?: TlsMode;
}

/** A machine with all its services and health checks. */
export interface MachineDocument {
  readonly id: string;
  readonly appId: string;
  readonly region: string;
  readonly state: string;
  /** The release that the machine runs, by which traffic can be split. */
  readonly version?: string;
  readonly services: readonly ServiceDocument[];
  readonly checks: readonly CheckDocument[];
}

/**
 * A port on a machine that receives traffic. The limits count requests in flight, and 0 means
 * unlimited.
 */
export interface ServiceDocument {
  readonly name: string;
  /** `IP:port` or `unix:PATH`. The publisher also accepts `name:port`, and resolves it before storing it. */
  readonly address: string;
  /** The host through which edges reach the address. The publisher sets it. See `service-via.ts`. */
  readonly via?: string;
  /** The stored address, if the publisher returns a DNS name in `address`. Ignored on write. */
  readonly resolvedAddress?: string;
  /** True if `address` is only a new result of the same DNS name, so the checks keep their status. */
  readonly isSameName?: boolean;
  readonly protocol: string;
  readonly softLimit: number;
  readonly hardLimit: number;
  /** The DNS name under which a TLS service was published. */
  readonly serverName?: string;
  /** Selects the source address of connections to loopback. See `source-address.ts`. */
  readonly connectAs?: string;
}

export interface CheckDocument {
  readonly service: string;
  readonly name: string;
  /**
   * The check's status. It is ignored on write if the check has a definition, because `patina
   * agent` then maintains the status.
   */
  readonly status: string;
  /** How `patina agent` runs the check. If absent, the machine's publisher reports the status. */
  readonly definition?: CheckDefinition;
}

export interface DocumentByKind {
  readonly nodes: NodeDocument;
  readonly apps: AppDocument;
  readonly hostnames: HostnameDocument;
  readonly machines: MachineDocument;
}

/** A stored document with its owner and the time of its last change, in Unix milliseconds. */
export type StoredObject<Kind extends ObjectKind = ObjectKind> = DocumentByKind[Kind] & {
  readonly nodeId: string;
  readonly updatedAtMs: number;
  /** When a machine was cordoned (closed to new requests). Absent if it is not. */
  readonly cordonedAtMs?: number;
  /** Set for an app whose versions compete with `settings`. The API's backend resolves and removes it. */
  readonly unsettled?: UnsettledAccess;
};

export interface ListRequest {
  /** Return only IDs that sort after this one. An empty string starts at the beginning. */
  readonly after: string;
  readonly limit: number;
  /**
   * Return only this app's machines or hostnames. The result is then unordered and `after` is
   * ignored, unless `isPaged` is set.
   */
  readonly appId?: string;
  /** Sorts and pages an app's objects, which takes time in proportion to their total number. */
  readonly isPaged?: boolean;
  /** Return only the objects that this node owns. */
  readonly nodeId?: string;
  /** Return no ID that sorts after this one. */
  readonly until?: string;
}

/** Reads and writes objects. Writes must run inside the caller's transaction. */
export class ObjectStore {
  readonly guards: GuardRows;
  readonly access: AccessWrites;
  readonly sweep: AccessSweep;
  readonly #rows: ObjectRows;
  readonly #cordons: Cordons;
  readonly #definitions: CheckDefinitions;
  /** Null if per-column ownership checks are disabled. */
  readonly #owners: RowOwners | null;

  constructor(
    database: Database.Database,
    definitions: CheckDefinitions,
    owners: RowOwners | null,
    reader: AccessReader,
  ) {
    this.#owners = owners;
    this.#rows = new ObjectRows(database, owners);
    this.#cordons = new Cordons(this.#rows);
    this.#definitions = definitions;
    this.guards = new GuardRows(this.#rows, reader);
    this.access = new AccessWrites(reader, this.#rows, this.guards);
    this.sweep = new AccessSweep(this.#rows, this.guards, this.access);
  }

  /**
   * Creates or updates an object, writing only the differences. Throws `STORE_OWNER` or
   * `STORE_OBJECT`.
   */
  put<Kind extends ObjectKind>(
    kind: Kind,
    document: DocumentByKind[Kind],
    writer: ObjectWriter,
  ): void {
    const shape = SHAPES[kind];
    const { id } = document;
    if (id === "") throw storeError("STORE_OBJECT", "the ID must not be empty");
    if (kind === "hostnames" && isPortClaim(id))
      assertPortIsFree(this.get("hostnames", id), document as HostnameDocument);
    const present = this.#checkOwner(kind, id, writer);
    if (kind === "apps" && writer.ofCustomer !== undefined) this.#assertNotDeleted(id);
    if (isMachine(kind, document)) this.#assertPartsFit(document, writer);
    const values = rowValues(shape, document, kind === "nodes" ? null : writer.nodeId);
    const row = { table: kind, key: [id], values, writer };
    if (kind === "hostnames") this.#putTls(id, document as HostnameDocument, writer);
    if (kind === "apps") this.#putApp(id, row);
    else if (kind === "nodes") this.#rows.put(row, present);
    else this.#putRoute({ kind, id, appId: String(values["app_id"]) }, row, present);
    if (isMachine(kind, document)) this.#putMachineParts(document, writer, present);
  }

  /**
   * Replaces an app's settings if they are still `before`. An app without a row gets one if a hostname or a
   * machine refers to it. Throws `STORE_OWNER`.
   */
  patchApp(
    id: string,
    { before, after, isOfCustomer, access }: SettingsSwap,
    writer: ObjectWriter,
  ): SwapResult {
    if (isOfCustomer === true) this.#assertNotDeleted(id);
    const isNamedBy = (kind: ObjectKind): boolean =>
      this.list(kind, { appId: id, after: "", limit: 1 }).length > 0;
    const hasRow = this.#checkOwner("apps", id, writer) !== null;
    if (!hasRow && !isNamedBy("hostnames") && !isNamedBy("machines")) return "missing";
    // Patching would republish the other host's values as if the owner had written them.
    if (this.#owners?.hasForeignColumn({ table: "apps", key: [id] }, writer.nodeId) === true) {
      throw storeError(
        "STORE_OWNER",
        `another host has modified app ${id}; publish the complete app before patching it`,
      );
    }
    const app: AppDocument = this.get("apps", id) ?? { id, name: "" };
    const isStale = access !== undefined && !this.access.isCurrent(id, access);
    if (isStale || (app.settings ?? null) !== before) return "stale";
    this.put("apps", { ...app, settings: after }, { ...writer, access });
    return "written";
  }

  /** Carries out an action. Returns false if the object does not exist. */
  act(action: Exclude<ObjectAction, { kind: "sweepGuards" }>, writer: ObjectWriter): boolean {
    if (action.kind === "blockList") return this.#changeBlockList(action.change, writer);
    if (action.kind === "drainHost") return this.#cordons.setDrained(action.isDrained, writer);
    const { id } = action;
    const kind = action.kind === "cordon" ? "machines" : action.objectKind;
    if (this.#checkOwner(kind, id, writer) === null) return false;
    if (action.kind === "cordon") return this.#cordons.set(id, action.isCordoned, writer);
    const stored = this.get(kind, id) as StoredObject<typeof kind>;
    const longId = kind === "apps" ? longRowOfApp(id, this.#settingsOf(id)) : "";
    const row = { node_id: stored.nodeId };
    const rows = [id, longId].filter(Boolean).map((key) => ({ table: kind, key: [key], row }));
    const verdict = this.#owners?.checkOwnership(rows).find(({ refusal }) => refusal !== undefined);
    // Copying the row would legitimize values that a host other than the owner wrote.
    if (verdict !== undefined) {
      const hint = "publish the complete object with PUT and ?take_over=true";
      throw storeError("STORE_OWNER", `${kind} ${id}: ${verdict.refusal}; ${hint}`);
    }
    this.put(kind, stored, { ...writer, access: { mode: "keep" } });
    return true;
  }

  /**
   * Registers an actor (replica identity) as belonging to this host, so that its writes remain
   * trusted after the host gets a new actor ID.
   */
  register(actorId: ActorId, writer: ObjectWriter): void {
    const key = [registrationToId({ actorId, nodeId: writer.nodeId })];
    this.#rows.put({ table: "nodes", key, values: { kind: "actor" }, writer });
  }

  /** Whether any actor is registered to a host, in which case only registered ones are trusted. */
  hasRegistration(nodeId: string): boolean {
    const sql =
      `SELECT 1 FROM patina_nodes WHERE id GLOB '${REGISTRATION_PREFIX}*'` +
      ` AND substr(id, ${REGISTRATION_NODE_OFFSET + 1}) = ?`;
    return this.#rows.prepare(sql).get(nodeId) !== undefined;
  }

  /**
   * Writes a machine's check definitions, which are not replicated. Does not require a transaction.
   */
  putDefinitions({ id, checks }: MachineDocument): void {
    this.#definitions.replace(id, checks);
  }

  /**
   * Deletes an object, including a machine's services and checks. Returns false if it did not
   * exist. Throws `STORE_OWNER`.
   */
  delete(kind: ObjectKind, id: string, writer: ObjectWriter): boolean {
    const present = this.#checkOwner(kind, id, writer);
    const deletion = kind === "apps" ? writer.deletion : undefined;
    if (present === null && deletion?.needsRow !== false) return false;
    if (deletion !== undefined) recordDeletion(this.#rows, id, deletion.id, writer);
    if (present === null) return true;
    const longId = kind === "apps" ? longRowOfApp(id, this.#settingsOf(id)) : "";
    const history = kind === "apps" ? this.access.begin(id, writer) : null;
    if (kind === "hostnames" || kind === "machines")
      this.guards.routeRemoved({ kind, id, appId: appIdOf(present) });
    if (kind === "hostnames") this.#putTls(id, null, writer);
    this.#rows.delete(kind, [id]);
    if (kind !== "nodes")
      leaveSets(this.#rows, { kind, id }, kind === "apps" ? id : appIdOf(present));
    if (longId !== "") this.#rows.delete("apps", [longId]);
    if (history !== null) this.access.appDeleted(id, history, writer);
    if (kind === "machines") {
      this.#rows.prepare("DELETE FROM patina_services WHERE machine_id = ?").run(id);
      this.#rows.prepare("DELETE FROM patina_checks WHERE machine_id = ?").run(id);
    }
    return true;
  }

  /** Deletes the services and checks that this node has written for a machine that no longer exists. */
  deleteLeftoverParts(machineId: string, { nodeId }: ObjectWriter): void {
    for (const table of MACHINE_PARTS) {
      const sql = `DELETE FROM ${reservedName(table)} WHERE machine_id = ? AND node_id = ?`;
      this.#rows.prepare(sql).run(machineId, nodeId);
    }
  }

  get<Kind extends ObjectKind>(kind: Kind, id: string): StoredObject<Kind> | null {
    const row = this.#rows.read(kind, [id]);
    return row === null ? null : this.#toObject<Kind>(kind, row);
  }

  /** Returns the name of an app's default service, or null if it has none. */
  defaultServiceOf(appId: string): string | null {
    const service = this.#rows.prepare(DEFAULT_SERVICE).pluck().get(appId);
    return typeof service === "string" ? service : null;
  }

  /** Returns a page of objects, ordered by ID unless filtered by app. */
  list<Kind extends ObjectKind>(kind: Kind, request: ListRequest): StoredObject<Kind>[] {
    const { appId, nodeId, after, until, limit } = request;
    // The unary plus keeps SQLite on the filter's index, instead of scanning the table in key order.
    const hasIndex = appId !== undefined || (nodeId !== undefined && kind === "machines");
    const key = `${hasIndex ? "+" : ""}${quoteName(SHAPES[kind].key)}`;
    const isPaged = appId === undefined || request.isPaged === true;
    const filters = Object.entries({
      "app_id = ?": appId,
      [`${appId === undefined ? "" : "+"}${SHAPES[kind].owner} = ?`]: nodeId,
      [`${key} > ?`]: isPaged ? after : undefined,
      [`${key} <= ?`]: until,
    }).filter(([, value]) => value !== undefined);
    const prefix = HIDDEN_PREFIXES[kind];
    const visible = prefix === undefined ? "" : ` AND id NOT GLOB '${prefix}*'`;
    const where = `${filters.map(([sql]) => sql).join(" AND ")}${visible}${isPaged ? ` ORDER BY ${key}` : ""}`;
    const rows = this.#rows
      .prepare(`SELECT * FROM ${reservedName(kind)} WHERE ${where} LIMIT ${hideFromPlanner("?")}`)
      .all(...filters.map(([, value]) => value), BigInt(limit));
    return rows.map((row) => this.#toObject<Kind>(kind, toRow(row)));
  }

  /** Returns the row, or null if it does not exist. Throws `STORE_OWNER` if another node owns it. */
  #checkOwner(kind: ObjectKind, id: string, writer: ObjectWriter): Row | null {
    const { nodeId, takeOverFrom, expected } = writer;
    if (expected !== undefined) assertExpected(this.get(kind, id), expected);
    this.#owners?.refresh();
    const present = this.#rows.read(kind, [id]);
    const ownerId = kind === "nodes" ? id : present?.[SHAPES[kind].owner];
    // An empty owner means that the row has only partly arrived, so other nodes must not overwrite
    // it.
    if ((present !== null || kind === "nodes") && ownerId !== nodeId) {
      if (ownerId === takeOverFrom) return present;
      if (this.#owners?.wasTakenFrom({ table: kind, key: [id] }, nodeId) === true) return present;
      throw notOwnerError({ kind, id, ownerId, nodeId });
    }
    return present;
  }

  /** Orders the writes so that the app's own row never names a row that does not exist. */
  #putApp(id: string, row: RowWrite): void {
    const history = this.access.begin(id, row.writer);
    const before = longRowOfApp(id, this.#settingsOf(id));
    const settings = row.values["settings"] as string | null;
    const { own, longId } = splitSettings(id, settings, before);
    const values = { node_id: row.values["node_id"] ?? "", settings };
    const ofLong = longId === "" ? "unchanged" : this.#rows.put({ ...row, key: [longId], values });
    const result = this.#rows.put({ ...row, values: { ...row.values, settings: own } });
    if (result !== "unchanged" || ofLong !== "unchanged") resendDeletion(this.#rows, id);
    if (before !== "" && longId === "") this.#rows.delete("apps", [before]);
    if (history === null) return;
    this.access.appWritten(id, history, row.writer);
    if (result === "replaced" || (result === "inserted" && this.guards.wasDeleted(id)))
      this.guards.appReinserted(id, row.writer);
  }

  /** Writes the row of a hostname or machine, with its guard. */
  #putRoute(route: Route, row: RowWrite, present: Row | null): void {
    const appId = appIdOf(present);
    if (appId !== route.appId) this.#assertMayCreate(route, row.writer);
    if (this.#rows.put(row, present) === "unchanged") return;
    if (appId !== "" && appId !== route.appId) this.guards.routeRemoved({ ...route, appId });
    this.guards.routeWritten(route, row.writer, { isNew: appId !== route.appId });
  }

  #assertPartsFit(machine: MachineDocument, { ofCustomer, dryRun }: WriteConditions): void {
    const machinesMax = ofCustomer?.countMax ?? null;
    if (machinesMax === null) return;
    const problem = machinePartsProblem(
      (sql) => this.#rows.prepare(sql),
      machine,
      machinesMax,
      dryRun,
    );
    if (problem !== null) throw customerError("count", problem);
  }

  #assertMayCreate(route: Route, { ofCustomer, dryRun }: WriteConditions): void {
    if (ofCustomer === undefined) return;
    this.#assertNotDeleted(route.appId);
    assertCustomerMayCreate((sql) => this.#rows.prepare(sql), route, ofCustomer, dryRun);
  }

  /** Keeps a customer from publishing a deleted app again, which would then lack its access rules. */
  #assertNotDeleted(appId: string): void {
    if (!this.guards.wasDeleted(appId) || this.#rows.read("apps", [appId]) !== null) return;
    const text = `the protected app ${appId} was deleted, so only an admin token can publish it again`;
    throw customerError("deleted", text);
  }

  /** A list that is not empty has all of its rows, so that they always have the same owner. */
  #changeBlockList(change: BlockListChange, writer: ObjectWriter): true {
    const before = BLOCK_LIST_ROWS.map((id) => {
      this.#checkOwner("apps", id, writer);
      // Keeping another host's values would republish them as if the owner had written them.
      const isForeign = this.#owners?.hasForeignColumn({ table: "apps", key: [id] }, writer.nodeId);
      if (isForeign === true && change.remove !== "all") {
        throw storeError(
          "STORE_OWNER",
          "another host has written the block list; replace all of it",
        );
      }
      const column = this.#settingsOf(id);
      return typeof column === "string" ? column : "";
    });
    const after = changeColumns(before, change);
    if (!after.ok) throw storeError("STORE_OBJECT", after.error);
    for (const [at, id] of BLOCK_LIST_ROWS.entries()) {
      const values = { node_id: writer.nodeId, settings: after.value[at] ?? null };
      if (values.settings === null) this.#rows.delete("apps", [id]);
      else this.#rows.put({ table: "apps", key: [id], values, writer });
    }
    return true;
  }

  /** Writes a hostname's `tls` field, or removes it if `next` is null. Call it before the row changes. */
  #putTls(id: string, next: HostnameDocument | null, { nowMs }: ObjectWriter): void {
    const prepare = (sql: string) => this.#rows.prepare(sql);
    const appId = prepare("SELECT app_id FROM patina_hostnames WHERE hostname = ?").pluck().get(id);
    if (appId !== next?.appId) releaseTlsMode(prepare, { id, appId }, nowMs);
    if (next !== null) writeTlsMode(prepare, next, nowMs);
  }

  #settingsOf(id: string): unknown {
    return this.#rows.prepare("SELECT settings FROM patina_apps WHERE id = ?").pluck().get(id);
  }

  /**
   * Returns the status to store for a check. A newly defined check starts as passing on a running
   * machine, so that it does not interrupt service, and as critical otherwise. A check whose service
   * has a new address starts again as critical.
   */
  #statusOf(machine: MachineDocument, check: CheckDocument, isRunning: boolean): string {
    if (check.definition === undefined) return check.status;
    if (hasNewAddress(machine, check, (sql) => this.#rows.prepare(sql))) return "critical";
    const sql =
      "SELECT status FROM patina_checks WHERE machine_id = ? AND service = ? AND name = ?";
    const present = this.#rows.prepare(sql).pluck().get(machine.id, check.service, check.name);
    return typeof present === "string" ? present : isRunning ? "passing" : "critical";
  }

  #putMachineParts(machine: MachineDocument, writer: ObjectWriter, present: Row | null): void {
    const { nodeId } = writer;
    const isRunning = present?.["state"] === "started";
    this.putDefinitions(machine);
    const services = machine.services.map((service) => ({
      key: [machine.id, service.name],
      values: {
        node_id: nodeId,
        address: joinVia(service),
        protocol: service.protocol,
        soft_limit: integer(service.softLimit, "softLimit"),
        hard_limit: integer(service.hardLimit, "hardLimit"),
      },
    }));
    const checks = [...machine.checks, ...attributeRows(machine.services)].map((check) => ({
      key: [machine.id, check.service, check.name],
      values: { node_id: nodeId, status: this.#statusOf(machine, check, isRunning) },
    }));
    if (machine.version !== undefined) {
      const values = { node_id: nodeId, status: machine.version };
      checks.push({ key: [machine.id, VERSION_ROW.service, VERSION_ROW.name], values });
    }
    const earlier = this.#rows.replaceParts("services", machine.id, services, writer);
    this.#rows.replaceParts("checks", machine.id, checks, writer);
    if (present?.["node_id"] !== nodeId) this.#cordons.machineAdded(machine.id, writer);
    if (appIdOf(present) !== machine.appId) return;
    this.guards.addressesWritten(
      { kind: "machines", id: machine.id, appId: machine.appId },
      writer,
      {
        before: new Map(earlier.map((row) => [String(row["name"]), row["address"]])),
        after: new Map(machine.services.map((service) => [service.name, joinVia(service)])),
      },
    );
  }

  #toObject<Kind extends ObjectKind>(kind: Kind, row: Row): StoredObject<Kind> {
    const { key, owner, columns } = SHAPES[kind];
    const object: Record<string, unknown> = { id: row[key] };
    for (const [field, column] of Object.entries(columns)) object[field] = row[column];
    if (kind === "machines") {
      const services = this.#parts("services", row[key]).map(toService);
      const definitions = this.#definitions.of(String(row[key]));
      const rows = this.#parts("checks", row[key]);
      const checks = rows.map((one) => toCheck(one, definitions));
      object["services"] = withAttributes(services, checks);
      object["checks"] = checks.filter(
        (check) => !isVersionRow(check) && !isAttributeRow(check) && !isCordonCheck(check),
      );
      const version = checks.find(isVersionRow)?.status;
      if (version !== undefined) object["version"] = version;
      const cordon =
        rows[checks.findIndex((one) => isCordonCheck(one) && one.service === CORDON_CHECK.service)];
      if (cordon?.["status"] === "critical") object["cordonedAtMs"] = Number(cordon["updated_at"]);
    }
    const longId = kind === "apps" ? longRowOfApp(String(row[key]), row["settings"]) : "";
    if (longId !== "") object["settings"] = this.#settingsOf(longId) ?? row["settings"];
    const unsettled = kind === "apps" ? this.access.findUnsettled(String(row[key])) : null;
    if (unsettled !== null) object["unsettled"] = unsettled;
    if (kind === "hostnames") {
      const tls = readTlsMode((sql) => this.#rows.prepare(sql), String(row[key]), row["app_id"]);
      if (tls !== undefined) object["tls"] = tls;
    }
    object["nodeId"] = row[owner];
    object["updatedAtMs"] = Number(row["updated_at"]);
    return object as unknown as StoredObject<Kind>;
  }

  #parts(table: string, machineId: SqlValue | undefined): Row[] {
    const rows = this.#rows
      .prepare(`SELECT * FROM ${reservedName(table)} WHERE machine_id = ? ORDER BY name`)
      .all(machineId);
    return rows.map(toRow);
  }
}

/** Rows whose IDs start with these prefixes are not objects. */
const HIDDEN_PREFIXES: Readonly<Partial<Record<ObjectKind, string>>> = {
  nodes: REGISTRATION_PREFIX,
  apps: LONG_ROW_PREFIX,
};
const DEFAULT_SERVICE = "SELECT default_service FROM patina_apps WHERE id = ?";

function isMachine(kind: ObjectKind, document: object): document is MachineDocument {
  return kind === "machines" && "services" in document;
}
