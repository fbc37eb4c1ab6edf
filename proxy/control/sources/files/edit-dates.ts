/**
 * Dates each edit of an app's access settings in the watched files, and finds the outdated ones. An edit is outdated
 * if the app has had its settings after that date, and they have been replaced since.
 *
 * A date is a generation of the app's versions. The replica may have caught up before the files are first read, so
 * a state file has the generation that this host last saw together with each app's file.
 */
import { errorText } from "#base/errors.ts";
import { readStateFileSync } from "#base/state-file.ts";
import { versionRowId } from "#model/rows/access-versions.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { AccessHistory, digestOf } from "#replica/store/access/access-history.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { writePrivately } from "../../hosts/enrollment/record-files.ts";
import { forEachObject } from "../passes/each-object.ts";
import type { PassDraft } from "../source-policy.ts";
import type { Wanted } from "../source-update.ts";

interface EditDatesOptions {
  readonly publisher: Publisher;
  readonly store: Pick<StoreClient, "readAccess" | "select">;
  readonly path: string;
  /** Returns false while the database may lack the changes that other hosts have made. */
  readonly isCurrent: () => boolean;
}

/** The IDs of the apps that a pass must not write. */
export interface DatedEdits {
  readonly outdated: ReadonlySet<string>;
  /** The apps whose edit cannot be checked until this host has caught up. */
  readonly unchecked: ReadonlySet<string>;
  /** Removes an app from `outdated`, because the operator has asked for its file to be applied. */
  readonly accept: (appId: string) => void;
}

interface Entry {
  /** The digest of the access settings in the file. */
  readonly access: string;
  /** The app's generation when this host was last current, and had read the file. */
  readonly seen: number;
  /** The date of the edit, until it is in effect. The verdict is stored because old versions are deleted. */
  readonly edit: number | "outdated" | null;
}

export class EditDates {
  readonly #options: EditDatesOptions;
  readonly #entries: Map<string, Entry>;
  /** The apps that have an entry, and that the files do not declare. */
  readonly #absent: Set<string>;
  /** True if the last pass has read the directory on a current host. */
  #isWatching = false;
  #isSaved = true;
  readonly #digests = new WeakMap<object, string>();

  constructor(options: EditDatesOptions) {
    const policy = { onDamage: "ignore", onReadError: "ignore" } as const;
    this.#options = options;
    this.#entries = new Map(readStateFileSync(options.path, readEntries, policy));
    this.#absent = new Set(this.#entries.keys());
  }

  /** Call it before a pass changes `wanted`. Rejects if the store fails. */
  async review({ scope, wanted, unread, isPublished }: PassDraft): Promise<DatedEdits> {
    const isCurrent = this.#options.isCurrent();
    const apps = [...wanted.values()].filter(({ kind }) => kind === "apps");
    const ids = new Set(apps.map(({ document }) => document.id));
    const generations = isCurrent ? await this.#readGenerations([...ids]) : null;
    const outdated = new Set<string>();
    const unchecked = new Set<string>();
    await forEachObject(apps, async (app) => {
      const { id } = app.document;
      const entry = this.#date(app, generations?.get(id));
      let edit = isPublished(app) ? null : entry.edit;
      if (edit !== null && isCurrent) edit = await this.#check(app.document as AppDocument, edit);
      else if (edit !== null && (await this.#mayReplace(app))) unchecked.add(id);
      if (edit === "outdated" && isCurrent) outdated.add(id);
      this.#set(id, { ...entry, edit });
    });
    for (const id of scope.appIds) {
      if (ids.has(id)) this.#absent.delete(id);
      else if (this.#entries.has(id)) this.#absent.add(id);
    }
    for (const id of unread === null ? [] : this.#absent) {
      if (unread?.some((unit) => unit.apps?.has(id) ?? true)) continue;
      this.#absent.delete(id);
      this.#entries.delete(id);
      this.#isSaved = false;
    }
    const isRead = this.#isWatching || unread?.every((unit) => unit.apps !== null) === true;
    this.#isWatching = isCurrent && isRead;
    scope.needsRetry ||= !isCurrent;
    const accept = (id: string): void => {
      const entry = this.#entries.get(id);
      if (entry && outdated.delete(id)) this.#set(id, { ...entry, edit: null });
    };
    return { outdated, unchecked, accept };
  }

  /** Returns a problem if the file cannot be written. The next pass tries again. */
  async save(): Promise<string[]> {
    if (this.#isSaved) return [];
    const { path } = this.#options;
    try {
      await writePrivately(path, JSON.stringify([...this.#entries]));
      this.#isSaved = true;
      return [];
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code ?? errorText(error);
      return [`cannot write ${path} (${code}), so an edit can look outdated after a restart`];
    }
  }

  /** `generation` is undefined while this host catches up, when it may have received only some versions. */
  #date({ document }: Wanted, generation: number | undefined): Entry {
    const access = this.#digests.getOrInsertComputed(document, () =>
      digestOf(accessSettingsOf((document as AppDocument).settings)),
    );
    const before = this.#entries.get(document.id);
    const seen = generation ?? before?.seen ?? 0;
    if (before?.access === access) return { ...before, seen };
    const isWitnessed = this.#isWatching && !this.#absent.has(document.id);
    return { access, seen, edit: isWitnessed ? seen : (before?.seen ?? 0) };
  }

  /** Returns the new state of an edit that was not in effect. */
  async #check({ id, settings }: AppDocument, edit: number | "outdated"): Promise<Entry["edit"]> {
    const { publisher, store } = this.#options;
    const access = accessSettingsOf(settings);
    const stored = await store.readAccess(id);
    const history = new AccessHistory(stored);
    if (stored.hasRow) {
      const applied = history.unsettled
        ? accessSettingsOf((await publisher.backend.get("apps", id))?.settings)
        : history.access;
      if (applied === access) return null;
    } else if (!stored.hasClosedRoutes || history.heads.some((one) => one.settings === access)) {
      // The file restores a deleted app with its last rules, or starts a new app.
      return edit === "outdated" ? null : edit;
    }
    return edit === "outdated" || history.hasReplaced(access, edit) ? "outdated" : edit;
  }

  /** A new app in the long form replaces nothing, so it need not wait. */
  async #mayReplace({ document, site }: Wanted): Promise<boolean> {
    return site !== undefined || (await this.#options.store.readAccess(document.id)).hasRow;
  }

  #set(id: string, entry: Entry): void {
    const { access, seen, edit } = this.#entries.get(id) ?? {};
    if (access === entry.access && seen === entry.seen && edit === entry.edit) return;
    this.#entries.set(id, entry);
    this.#isSaved = false;
  }

  async #readGenerations(appIds: readonly string[]): Promise<Map<string, number>> {
    const generations = new Map<string, number>();
    for (let at = 0; at < appIds.length; at += PAGE_APPS) {
      const page = appIds.slice(at, at + PAGE_APPS).map((id) => [id, versionRowId(id, "")]);
      const rows = await this.#options.store.select(GENERATIONS, [JSON.stringify(page)]);
      for (const [id, generation] of rows) generations.set(String(id), Number(generation ?? 0));
    }
    return generations;
  }
}

function readEntries(content: unknown): [string, Entry][] | null {
  const isEntry = (one: unknown): boolean =>
    isObject(one) &&
    typeof one["access"] === "string" &&
    typeof one["seen"] === "number" &&
    (typeof one["edit"] === "number" || one["edit"] === "outdated" || one["edit"] === null);
  const isValid =
    Array.isArray(content) && content.every((pair) => Array.isArray(pair) && isEntry(pair[1]));
  return isValid ? (content as [string, Entry][]) : null;
}

/** A version's ID starts with its generation, and the cast ignores the rest. A colon sorts after all digits. */
const GENERATIONS = `
  SELECT a.value ->> 0, (
    SELECT max(CAST(substr(r.id, length(a.value ->> 1) + 1) AS INTEGER)) FROM patina_apps r
    WHERE r.id > a.value ->> 1 AND r.id < (a.value ->> 1) || ':')
  FROM json_each(?) a`;
/** The store thread reads the versions of this many apps in a few milliseconds. */
const PAGE_APPS = 200;
