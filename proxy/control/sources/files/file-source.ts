/**
 * The file source. It turns the changes of a directory into updates, and `scan-loop.ts` runs it.
 *
 * A change counts only when a later scan still finds it. That skips a file that is still being
 * written, and one that an editor has renamed in order to replace it.
 */
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import {
  appIdOf,
  copiesIn,
  type Declaration,
  type SourceUpdate,
  type UnreadUnit,
} from "../source-update.ts";
import { sharedNowMs } from "../../../threads/shared-clock.ts";
import { DirectoryListing, type ListingDepth } from "./directory-listing.ts";
import {
  fingerprintFiles,
  loadDocumentFile,
  possibleAppsIn,
  skippedFileWarning,
} from "./document-directory.ts";
import { findConditionalErrors } from "./conditional-errors.ts";
import type { DocumentFile, FileObject } from "./document-file.ts";
import type { Environment } from "./environment-values.ts";
import { QuietPeriods, type QuietStates } from "./quiet-periods.ts";
import { type SiteDefaults, withSiteDefaults } from "../sites/site-defaults.ts";

interface LoadedFile {
  /** Covers the file and its `dependencies`. */
  readonly fingerprint: string;
  readonly dependencies: readonly string[];
  readonly problems: readonly string[];
  readonly warnings: readonly string[];
  /** The app of each warning. */
  readonly apps: readonly (readonly [warning: string, app: string])[];
  /** The only app that the problems concern, if that is known. */
  readonly app: string | undefined;
  readonly state: "valid" | "invalid" | "blank";
  /** Describes the apps that an invalid file may define. Empty for other files. */
  readonly unread: readonly UnreadUnit[];
}

/** The state from which another thread can resume. */
export interface FileSourceState {
  readonly loaded: ReadonlyMap<string, LoadedFile>;
  readonly known: ReadonlySet<string>;
  readonly quiet: QuietStates;
  readonly skipWarnings: readonly string[];
}

export class FileSource {
  readonly listing: DirectoryListing;
  readonly quiet = new QuietPeriods();
  /** The other files to which the loaded ones refer. */
  dependencies: readonly string[] = [];
  /** False if the last scan could not list the directory. */
  isReadable = false;
  /** False if the last scan has seen a change that a later one must confirm. */
  isSettled = true;
  readonly #directory: string;
  readonly #node: string | undefined;
  readonly #environment: Environment;
  readonly #defaults: SiteDefaults;
  #loaded = new Map<string, LoadedFile>();
  /** The files that have published objects, or may have. */
  #known: Set<string>;
  /** The warnings about the skipped files that are not temporary. */
  #skipWarnings: readonly string[] = [];
  /** The units and problems of the last update, to detect that there is nothing to report. */
  #reported = "";

  /**
   * `published` lists the files whose objects an earlier process published. `node` names this host.
   * `variables` lists the environment variables that files may use.
   */
  constructor(
    directory: string,
    published: readonly string[],
    node?: string,
    variables: readonly string[] = [],
    defaults: SiteDefaults = { limit_profile: "standard" },
  ) {
    this.#defaults = defaults;
    this.#environment = { allowed: variables, values: process.env };
    this.#node = node;
    this.#known = new Set(published);
    this.#directory = directory;
    this.listing = new DirectoryListing(directory);
  }

  get state(): FileSourceState {
    const quiet = this.quiet.states;
    return { loaded: this.#loaded, known: this.#known, quiet, skipWarnings: this.#skipWarnings };
  }

  get hasFiles(): boolean {
    return this.isReadable && this.listing.files.size > 0;
  }

  /** Restores the state of an earlier thread. Call it before the first scan. */
  resume(state: FileSourceState): void {
    this.#loaded = new Map(state.loaded);
    this.#known = new Set(state.known);
    this.#skipWarnings = state.skipWarnings;
    this.quiet.restore(state.quiet);
  }

  /** Scans the directory once. Returns null if nothing has changed. A change counts after `quietMs`. */
  scan(depth: ListingDepth = "complete", quietMs = 0): SourceUpdate | null {
    const wasReadable = this.isReadable;
    let isChanged: boolean;
    try {
      isChanged = this.listing.update(depth);
    } catch (error) {
      this.isReadable = false;
      this.quiet.restore(new Map());
      return this.#failed(
        `cannot read ${this.#directory}: ${errorText(error)}; check sources.files.path and its permissions`,
        "cannot be read",
      );
    }
    this.isReadable = true;
    const nowMs = sharedNowMs();
    if (wasReadable && !isChanged && nowMs < this.quiet.dueMs) return null;
    this.quiet.begin(nowMs, quietMs);
    const warnings = this.#reportSkipped();
    if (this.hasFiles) return this.#readChanges(warnings);
    return this.#failed(
      `${this.#directory} has no TOML, YAML or JSON file; add one, or correct sources.files.path`,
      "has no files",
      warnings,
    );
  }

  #readChanges(warnings: string[]): SourceUpdate | null {
    const { files } = this.listing;
    const changed = new Map<string, readonly Declaration[]>();
    let isSettled = true;
    for (const [name, own] of files) {
      const loaded = this.#loaded.get(name);
      const fingerprint = withDependencies(own, loaded?.dependencies ?? []);
      if (loaded?.fingerprint === fingerprint) continue;
      if (!this.quiet.hasLasted(name, fingerprint)) {
        isSettled = false;
        continue;
      }
      this.#load(name, fingerprint, { changed, warnings });
      // A file is read again if it names other dependencies, because those may have changed meanwhile.
      const current = withDependencies(own, this.#loaded.get(name)?.dependencies ?? []);
      if (current !== fingerprint) this.quiet.hasLasted(name, current);
    }
    for (const names of [this.#known, this.#loaded.keys()])
      for (const name of names)
        if (!files.has(name) && !this.quiet.hasLasted(name, "deleted")) isSettled = false;
    this.isSettled = isSettled;
    const present = [...this.#loaded].flatMap(([name, file]) => (files.has(name) ? file : []));
    const problems = present.flatMap((file) => file.problems);
    if (isSettled) problems.push(...this.#forgetDeleted(files));
    this.dependencies = [...new Set(present.flatMap((file) => file.dependencies))];
    this.listing.setDependencies(this.dependencies);
    const units = [...this.#known];
    const unread = present.flatMap((file) => file.unread);
    if (!isSettled) unread.push({ apps: null, reason: null });
    const appByMessage = new Map(this.#loaded.values().flatMap(appsOfMessages));
    return this.#ifNew({
      units,
      changed,
      unread,
      problems,
      warnings,
      appByMessage,
    });
  }

  /** Returns the new warnings about skipped files. A temporary file causes none. */
  #reportSkipped(): string[] {
    const before = this.#skipWarnings;
    const lasting = [...this.listing.skipped]
      .filter((name) => this.quiet.hasLasted(name, "skipped"))
      .toSorted();
    const all = lasting.flatMap((name) => skippedFileWarning(join(this.#directory, name)) ?? []);
    this.#skipWarnings = firstLines(this.#directory, all);
    return this.#skipWarnings.filter((line) => !before.includes(line));
  }

  /** Forgets the deleted files, which removes their objects. Returns the reason if it must wait. */
  #forgetDeleted(listing: ReadonlyMap<string, string>): string[] {
    for (const name of this.#loaded.keys()) if (!listing.has(name)) this.#loaded.delete(name);
    const deleted = [...this.#known].filter((name) => !listing.has(name));
    if (deleted.length === 0) return [];
    const files = [...this.#loaded];
    // A new file with errors may be the replacement of a deleted one.
    const isWaiting =
      files.some(([name, { state }]) => state === "invalid" && !this.#known.has(name)) ||
      files.every(([, { state }]) => state === "blank");
    if (isWaiting) {
      const path = join(this.#directory, deleted[0] ?? "");
      return [`${path} was deleted, but its objects stay until the other files are valid`];
    }
    for (const name of deleted) this.#known.delete(name);
    return [];
  }

  #load(
    name: string,
    fingerprint: string,
    update: { readonly changed: Map<string, readonly Declaration[]>; readonly warnings: string[] },
  ): void {
    const path = join(this.#directory, name);
    const file = loadDocumentFile(path, this.#node, this.#environment);
    const { objects, errors, warnings, isBlank, app, dependencies = [] } = file;
    const state = isBlank ? "blank" : errors.length > 0 ? "invalid" : "valid";
    const blank = `${path} is empty; to remove its objects, delete it or write an empty list`;
    const problems = isBlank && this.#known.has(name) ? [blank] : firstLines(path, errors);
    const unread = state === "invalid" ? [this.#describeInvalid(name, file, problems)] : [];
    // The objects of the last valid version stay published, and so do their warnings.
    const current =
      state === "valid" ? firstLines(path, warnings) : (this.#loaded.get(name)?.warnings ?? []);
    const apps =
      state === "valid"
        ? objects.flatMap(appsOfWarnings).slice(0, LINES_MAX)
        : (this.#loaded.get(name)?.apps ?? []);
    this.#loaded.set(name, {
      fingerprint,
      dependencies,
      problems,
      warnings: current,
      apps,
      app,
      state,
      unread,
    });
    if (state !== "valid") return;
    this.#known.add(name);
    update.changed.set(name, this.#declare(path, objects));
    update.warnings.push(...current);
  }

  #describeInvalid(unit: string, file: DocumentFile, problems: readonly string[]): UnreadUnit {
    const path = join(this.#directory, unit);
    const declarations = this.#declare(path, file.objects);
    const all = declarations.map((one) => ({ ...one, unit }));
    const copies = copiesIn(all, () => ({ isRejected: true }));
    for (const [id, rules] of file.rulesByInvalidApp ?? [])
      copies.push({
        unit,
        document: { id, settings: null },
        hostnames: [],
        rules,
        isRejected: true,
      });
    const rejected = file.hasOnlyRuleErrors === true && {
      rejected: { unit, declarations, problems },
    };
    return { apps: possibleAppsIn(path), reason: `${path} is invalid`, copies, ...rejected };
  }

  #declare(path: string, objects: readonly FileObject[]): Declaration[] {
    const errorsByApp = Map.groupBy(
      findConditionalErrors(objects).map((one) => ({ ...one, text: `${path}: ${one.text}` })),
      ({ app }) => app,
    );
    return objects.map((one) => {
      const { declaration } = withSiteDefaults(one, this.#defaults);
      const conditionalErrors =
        declaration.kind === "apps" ? errorsByApp.get(declaration.document.id) : undefined;
      return { ...declaration, site: one.site, ...(conditionalErrors && { conditionalErrors }) };
    });
  }

  /** Holds new apps, because a missing or empty directory may be a volume that is not mounted yet. */
  #failed(reason: string, state: string, warnings: readonly string[] = []): SourceUpdate | null {
    const unread = [{ apps: null, reason: `${this.#directory} ${state}` }];
    this.isSettled = true;
    const problems = [`${reason}; the published objects stay as they are`];
    return this.#ifNew({ units: null, changed: new Map(), unread, problems, warnings });
  }

  #ifNew(update: SourceUpdate): SourceUpdate | null {
    const apps = update.problems.map((line) => update.appByMessage?.get(line));
    // An edit that leaves a file's errors as they are can still change its access rules.
    const rejected = [...this.#loaded.values()].flatMap(({ unread, fingerprint }) =>
      unread.length === 0 ? [] : fingerprint,
    );
    const summary = JSON.stringify([
      rejected,
      update.units,
      update.problems,
      update.unread?.length,
      apps,
      this.#skipWarnings,
    ]);
    if (summary === this.#reported && update.changed.size === 0) return null;
    this.#reported = summary;
    const ofFiles = [...this.#loaded.values()].flatMap((file) => file.warnings);
    return { ...update, currentWarnings: [...this.#skipWarnings, ...ofFiles] };
  }
}

function withDependencies(fingerprint: string, dependencies: readonly string[]): string {
  return dependencies.length === 0
    ? fingerprint
    : `${fingerprint} ${fingerprintFiles(dependencies)}`;
}

function appsOfMessages({ apps, app, problems }: LoadedFile): LoadedFile["apps"] {
  return app === undefined ? apps : [...apps, ...problems.map((line) => [line, app] as const)];
}

function appsOfWarnings({ declaration: { document }, warnings }: FileObject): LoadedFile["apps"] {
  return warnings.map((line) => [line, appIdOf(document)]);
}

function firstLines(path: string, lines: readonly string[]): readonly string[] {
  if (lines.length <= LINES_MAX) return lines;
  const rest = `${path}: and ${lines.length - LINES_MAX + 1} more; list them with patina check`;
  return [...lines.slice(0, LINES_MAX - 1), rest];
}

/** Maximum number of errors, and of warnings, that are reported for one file. */
const LINES_MAX = 20;
