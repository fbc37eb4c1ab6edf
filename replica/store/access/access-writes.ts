/** Stores the versions and guards that go with each write of an app, inside that write's transaction. */
import { randomBytes } from "node:crypto";
import { encodeVersion, type UnsettledAccess, versionRowId } from "#model/rows/access-versions.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import type { AccessCondition } from "../write/write-conditions.ts";
import type { AccessHistory, AppRows } from "./access-history.ts";
import { planDeletion, planWrite, type VersionPlan } from "./version-plans.ts";
import { type AccessReader, rangeOf } from "./access-reader.ts";
import { storeError } from "../errors.ts";
import type { GuardRows } from "../write/guard-rows.ts";
import type { ObjectRows, ObjectWriter } from "../write/object-rows.ts";

/** The state against which a writer checks its settings. */
export interface AppAccess extends AppRows {
  /** The host that owns the app, or null if that is this host or the app has no row. */
  readonly otherOwner: string | null;
  /** Whether the app has no row, but has routes that are closed until it is published again. */
  readonly hasClosedRoutes: boolean;
}

export class AccessWrites {
  readonly reader: AccessReader;
  readonly #rows: ObjectRows;
  readonly #guards: GuardRows;

  constructor(reader: AccessReader, rows: ObjectRows, guards: GuardRows) {
    this.reader = reader;
    this.#rows = rows;
    this.#guards = guards;
  }

  read(appId: string, nodeId: string): AppAccess {
    const { rows, survivors } = this.reader.history(appId);
    const isClosed = !rows.hasRow && (survivors.length > 0 || this.#guards.wasDeleted(appId));
    const owner = rows.hasRow ? String(this.#rows.read("apps", [appId])?.["node_id"]) : null;
    return {
      ...rows,
      otherOwner: owner === nodeId ? null : owner,
      hasClosedRoutes: isClosed && this.#guards.countRoutes(appId) > 0,
    };
  }

  /** Returns null unless an app's versions compete with its column. */
  findUnsettled(appId: string): UnsettledAccess | null {
    const { reader } = this;
    return reader.isMirror || !reader.hasVersions(appId) ? null : reader.history(appId).unsettled;
  }

  isCurrent(appId: string, { fingerprint }: AccessCondition): boolean {
    return fingerprint === undefined || fingerprint === this.reader.history(appId).fingerprint;
  }

  /**
   * Call it before a row of `apps` is written. Returns null for a hidden row. Throws `STORE_CHANGED` if the writer
   * has checked another state.
   */
  begin(appId: string, { access }: ObjectWriter): AccessHistory | null {
    if (appId.includes("/")) return null;
    const history = this.reader.history(appId);
    if ((access?.fingerprint ?? history.fingerprint) === history.fingerprint) return history;
    const text = `another write has changed the access settings of ${appId}; read the app and try again`;
    throw storeError("STORE_CHANGED", text);
  }

  /** Call it after the app's row has been written. */
  appWritten(appId: string, before: AccessHistory, writer: ObjectWriter): void {
    const { column, clock } = this.reader.column(appId);
    const { mode = "replace" } = writer.access ?? {};
    const access = accessSettingsOf(column);
    this.apply(appId, planWrite(before, { access, clock, mode, random }), writer);
    this.#guards.releaseRecords(appId, before);
    if (mode === "replace") this.#guards.appWritten(appId, { before, access }, writer);
  }

  /** Call it after the app's row has been deleted. */
  appDeleted(appId: string, before: AccessHistory, writer: ObjectWriter): void {
    this.#guards.appDeleted(appId, before, writer);
    const { clock } = this.reader.column(appId);
    this.apply(appId, planDeletion(before, { clock, random }), writer);
  }

  /**
   * Deletes the versions of a host's own definition after the cluster has rejected it, so that they cannot close the
   * cluster's app. They stay if that app lacks a kind of rule, which this host's backends need.
   */
  withdraw(appId: string): void {
    const { access, survivors } = this.reader.history(appId);
    const own = this.reader
      .prepare(OWN)
      .pluck()
      .all(rangeOf(versionRowId(appId, ""))) as string[];
    const rules = survivors
      .filter(({ id }) => own.includes(versionRowId(appId, id)))
      .flatMap(({ settings }) => guardedRulesOf(settings));
    if (missingRules(rules, access).length > 0) return;
    for (const id of own) this.#rows.delete("apps", [id]);
  }

  apply(appId: string, { put, remove }: VersionPlan, { nowMs }: ObjectWriter): void {
    for (const id of remove) this.#rows.delete("apps", [versionRowId(appId, id)]);
    for (const version of put) {
      const row = { id: versionRowId(appId, version.id), name: encodeVersion(version) };
      // `updated_at` stays the time of the insert, by which the sweep measures a version's age.
      if (this.#rows.prepare(UPDATE).run(row).changes === 0)
        this.#rows.prepare(INSERT).run({ ...row, nowMs: BigInt(Math.trunc(nowMs)) });
    }
  }
}

function random(): string {
  return randomBytes(8).toString("hex");
}

/** Only the insert of a version writes `updated_at`, and this replica has the ordinal 0. */
const OWN = `SELECT p.id FROM $apps__crsql_pks p CROSS JOIN $apps__crsql_clock c ON c.key = p.__crsql_key
  WHERE p.id > ? AND p.id < ? AND c.col_name = 'updated_at' AND c.site_id = 0`;
const UPDATE = "UPDATE patina_apps SET name = :name WHERE id = :id";
const INSERT = "INSERT INTO patina_apps (id, name, updated_at) VALUES (:id, :name, :nowMs)";
