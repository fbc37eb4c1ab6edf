/**
 * Applies `access-resolution.ts` to the object API: reads return the access settings that edges apply, and a writer
 * without an admin's authority is checked against them. The store has no settings schema, so it only verifies that
 * the state which was checked here has not changed.
 */
import { isDeletion, type UnsettledAccess } from "#model/rows/access-versions.ts";
import { accessSettingsOf, withAccessSettings } from "#model/settings/access-settings.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { AccessHistory } from "#replica/store/access/access-history.ts";
import type { AppAccess } from "#replica/store/access/access-writes.ts";
import { storeError } from "#replica/store/errors.ts";
import type { ObjectKind, StoredObject } from "#replica/store/write/objects.ts";
import type { AccessCondition } from "#replica/store/write/write-conditions.ts";
import type { Permission, Resolution } from "../../../filters/access-resolution.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { runSettingsTask } from "./settings-runner.ts";

interface Context {
  readonly appId: string;
  /** The value of `proxy.app_defaults`. */
  readonly defaults?: AppSettings | undefined;
}

export function resolveUnsettled(
  unsettled: UnsettledAccess,
  context: Context,
): Promise<Resolution> {
  const texts = [unsettled.column, ...unsettled.survivors.map(({ settings }) => settings)];
  return runSettingsTask("resolveAccess", { unsettled, context }, { texts });
}

/** Returns an object as edges apply it. The settings of a closed app name its rules without values. */
export async function resolveObject<Kind extends ObjectKind>(
  stored: StoredObject<Kind>,
  defaults?: AppSettings,
): Promise<StoredObject<Kind>> {
  if (stored.unsettled === undefined) return stored;
  const { unsettled, ...app } = stored;
  const { settings } = await resolveUnsettled(unsettled, { appId: stored.id, defaults });
  return { ...app, settings } as unknown as StoredObject<Kind>;
}

/** One app's access settings, as a writer has read them. */
export class SeenAccess {
  /** The settings that edges apply. */
  readonly settings: string | null;
  /** The settings that a patch changes. A closed app has no winner, so its column counts. */
  readonly base: string | null;
  readonly #stored: AppAccess;
  readonly #history: AccessHistory;
  readonly #resolution: Resolution | null;
  readonly #context: Context;

  private constructor(
    stored: AppAccess,
    history: AccessHistory,
    resolution: Resolution | null,
    context: Context,
  ) {
    this.#stored = stored;
    this.#history = history;
    this.#resolution = resolution;
    this.#context = context;
    this.settings = stored.hasRow ? (resolution?.settings ?? stored.column) : null;
    this.base = resolution?.closed ? stored.column : this.settings;
  }

  static async of(stored: AppAccess, context: Context): Promise<SeenAccess> {
    const history = new AccessHistory(stored);
    const { unsettled } = history;
    const resolution = unsettled && (await resolveUnsettled(unsettled, context));
    return new SeenAccess(stored, history, resolution, context);
  }

  /** Returns the column and the condition for a write that is not meant to change access. */
  keep(next: string | null): { settings: string | null; access: AccessCondition } {
    const isClosed = Boolean(this.#resolution?.closed);
    const settings = isClosed
      ? withAccessSettings(next, this.#history.access, APP_SETTINGS.names)
      : next;
    return { settings, access: { mode: "keep", fingerprint: this.#history.fingerprint } };
  }

  /** Returns whether a write of these settings leaves the access settings as the writer has read them. */
  isKeptBy(next: string | null): boolean {
    return this.#stored.hasRow && accessSettingsOf(next) === accessSettingsOf(this.settings);
  }

  /** Returns the condition for a write that replaces the access settings. Throws if it lacks the permission. */
  async replace(next: string | null, permission: Permission): Promise<AccessCondition> {
    const isNamed = permission !== "first" && "names" in permission;
    const isOpen = this.#stored.hasRow && !this.#resolution?.closed;
    // A first copy that equals a replaced version is outdated, so not even its password counts.
    const isOutdated = permission === "first" && this.#history.hasReplaced(accessSettingsOf(next));
    const binding = isNamed && isOpen ? [] : this.#binding();
    const input = { binding, next, permission: isOutdated ? { names: [] } : permission };
    const names = await runSettingsTask(
      "findForbidden",
      { ...input, context: this.#context },
      { texts: binding.length === 0 ? [] : [next, ...binding] },
    );
    if (names.length > 0) throw isNamed ? this.#closedError(names) : staleFileError(names);
    return { mode: "replace", fingerprint: this.#history.fingerprint, names: [] };
  }

  /** Once no route of a deleted app remains, its ID starts a new app. */
  #binding(): readonly string[] {
    const { hasRow, hasClosedRoutes, clock } = this.#stored;
    const { access, heads } = this.#history;
    if (hasRow) return this.#resolution?.binding ?? [access];
    if (hasClosedRoutes) return heads.flatMap(({ settings }) => settings ?? []);
    return isDeletion(clock) ? [] : (this.#resolution?.binding ?? []);
  }

  #closedError(names: readonly string[]): Error {
    const cause = this.#stored.hasRow ? "hosts have changed it concurrently" : "it was deleted";
    const text =
      `the app ${this.#context.appId} is closed because ${cause}, and this write would weaken its` +
      ` ${names.join(" and ")}; set or unset that too, or publish the complete app with an admin token`;
    // An app token gets the same error as for any other write of a deleted app.
    const details = this.#stored.hasRow ? {} : { condition: "deleted" };
    return storeError("STORE_CHANGED", text, { details });
  }
}

/** Returns the error for a file that lacks these access rules of its published app. */
function staleFileError(names: readonly string[]): Error {
  return new Error(
    `this file lacks the published ${names.join(" and ")}; copy that into the file, or apply the file` +
      " without it with patina apply",
  );
}
