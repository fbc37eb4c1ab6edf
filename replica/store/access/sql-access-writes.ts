/**
 * Gives the apps that SQL writes their versions, in the same transaction. Temporary triggers find those rows however
 * a statement selects them, and save their earlier state.
 */
import type Database from "better-sqlite3";
import { compareClocks } from "#model/rows/access-versions.ts";
import { ruleRecordId } from "#model/rows/route-guards.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";
import { ANY_IN_RANGE, type OwnRow, rangeOf, selectOwnRow } from "./access-reader.ts";
import { storeError } from "../errors.ts";
import type { AccessWrites } from "./access-writes.ts";
import type { ObjectWriter } from "../write/object-rows.ts";

/** Must be recreated after a schema change. */
export class SqlAccessWrites {
  readonly #access: AccessWrites;
  readonly #writer: () => ObjectWriter;
  /** The apps that the last tracked statements have addressed, with their state before the transaction. */
  #beforeByApp = new Map<string, OwnRow>();
  #isTracking = false;

  constructor(database: Database.Database, access: AccessWrites, writer: () => ObjectWriter) {
    this.#access = access;
    this.#writer = writer;
    const { table } = access.reader;
    database.function("__patina_tracks_apps", () => Number(this.#isTracking));
    database.function("__patina_app_addressed", (id, hasRow, column, clocks) => {
      this.#beforeByApp.getOrInsert(String(id), [hasRow, column, String(clocks)]);
      return null;
    });
    for (const [event, row] of Object.entries(ROW_BY_EVENT)) {
      const trigger = `apps__patina_access_${event}`;
      database.exec(`DROP TRIGGER IF EXISTS temp.${trigger};
        CREATE TEMP TRIGGER ${trigger} BEFORE ${event} ON main.${table}
        WHEN __patina_tracks_apps() AND typeof(${row}.id) = 'text' AND NOT instr(${row}.id, '/')
        BEGIN SELECT __patina_app_addressed(${row}.id, ${selectOwnRow(table, `${row}.id`)}); END`);
    }
  }

  /** Whether the last tracked statements have addressed an app. */
  get hasApps(): boolean {
    return this.#beforeByApp.size > 0;
  }

  track(statements: () => void): void {
    if (this.hasApps) this.#beforeByApp = new Map();
    this.#isTracking = true;
    try {
      statements();
    } finally {
      this.#isTracking = false;
    }
  }

  /**
   * Call it once the clocks of unchanged rows have been restored. Returns whether it may have written a row. Throws
   * `STORE_CHANGED` if SQL, which reads only the column, has changed access settings that other versions contest.
   */
  finish(onProgress?: () => void): boolean {
    const access = this.#access;
    let hasWritten = false;
    for (const [appId, own] of this.#beforeByApp) {
      onProgress?.();
      if (this.#staysPublic(appId, own)) continue;
      const after = access.reader.column(appId);
      const before = access.reader.history(appId, own);
      // The survivors of a deleted app close it.
      if (!after.hasRow || compareClocks(after.clock, before.rows.clock) === 0) continue;
      const isChange = accessSettingsOf(after.column) !== before.access;
      if (isChange && before.rows.hasRow && before.unsettled !== null) {
        const text =
          `hosts have changed the access settings of ${appId} concurrently, so SQL cannot change them;` +
          " publish the app with PUT or patina apply first";
        throw storeError("STORE_CHANGED", text);
      }
      const mode = isChange || !before.rows.hasRow ? "replace" : "keep";
      access.appWritten(appId, before, { ...this.#writer(), access: { mode } });
      hasWritten = true;
    }
    return hasWritten;
  }

  /** Keeps large transactions of public apps fast. */
  #staysPublic(appId: string, [, before]: OwnRow): boolean {
    const { reader } = this.#access;
    const after = reader.prepare(SETTINGS).pluck().get(appId);
    return (
      [before, after].every(
        (one) => typeof one !== "string" || accessSettingsOf(one) === EMPTY_SETTINGS,
      ) &&
      !reader.hasVersions(appId) &&
      reader.prepare(ANY_IN_RANGE).get(rangeOf(ruleRecordId(appId, ""))) === undefined
    );
  }
}

const SETTINGS = "SELECT settings FROM $apps WHERE id = ?";
/** An update of the key also runs as an insert. */
const ROW_BY_EVENT = { INSERT: "NEW", UPDATE: "NEW", DELETE: "OLD" };
