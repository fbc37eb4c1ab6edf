/**
 * The file source. It polls a directory, because change notifications miss network file systems,
 * bind mounts and swapped symbolic links.
 *
 * A change counts only when two consecutive scans agree on it. That skips a file that is still
 * being written, and one that an editor has renamed in order to replace it.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import {
  appIdOf,
  copiesIn,
  type Declaration,
  type SourceUpdate,
  type UnreadUnit,
} from "../source-update.ts";
import { fingerprintDirectory, SCAN_MIN_MS } from "./directory-fingerprint.ts";
import {
  fingerprintFiles,
  listDocumentFiles,
  loadDocumentFile,
  possibleAppsIn,
  skippedFileWarning,
} from "./document-directory.ts";
import { findConditionalErrors } from "./conditional-errors.ts";
import type { DocumentFile, FileObject } from "./document-file.ts";
import type { Environment } from "./environment-values.ts";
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

/** The state of an idle source, from which another thread can resume. */
export interface SuspendedFiles {
  readonly directory: string;
  readonly dependencies: readonly string[];
  /** The result of `fingerprintDirectory` for which this state is current. */
  readonly fingerprint: string;
  /** Holds new apps while the next thread starts, because a changed file may have their access rules. */
  readonly pendingUpdate: SourceUpdate;
  readonly loaded: ReadonlyMap<string, LoadedFile>;
  readonly known: ReadonlySet<string>;
  readonly previous: ReadonlyMap<string, string>;
  readonly skipped: ReadonlySet<string>;
  readonly skipWarnings: readonly string[];
}

export class FileSource {
  /** Receives the start time of each scan of `run` that has found no change to report or confirm. */
  onScanned: (startedNs: bigint) => void = () => undefined;
  readonly #directory: string;
  readonly #node: string | undefined;
  readonly #environment: Environment;
  readonly #defaults: SiteDefaults;
  #loaded = new Map<string, LoadedFile>();
  /** The files that have published objects, or may have. */
  #known: Set<string>;
  #previous: ReadonlyMap<string, string> = new Map();
  /** The files that the last scan skipped, and the warnings about those that two scans have seen. */
  #skipped: ReadonlySet<string> = new Set();
  #skipWarnings: readonly string[] = [];
  /** The units and problems of the last update, to detect that there is nothing to report. */
  #reported = "";
  /** The CPU time of the last listing. Elapsed time would delay edits on a busy host, however few its files. */
  #listingMs = 0;
  #isReadable = false;
  /** False if the last scan has seen a change that the next one must confirm. */
  #isSettled = true;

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
  }

  /** Restores the state of an earlier thread. Call it before the first scan. */
  resume(suspended: SuspendedFiles): void {
    this.#loaded = new Map(suspended.loaded);
    this.#known = new Set(suspended.known);
    this.#previous = suspended.previous;
    this.#skipped = suspended.skipped;
    this.#skipWarnings = suspended.skipWarnings;
  }

  /** Scans until nothing has changed for `idleMs`, or for as long as the directory has no fingerprint. */
  async run(report: (update: SourceUpdate) => void, idleMs: number): Promise<SuspendedFiles> {
    let last: SourceUpdate | null = null;
    for (;;) {
      const dependencies = [...new Set(this.#loaded.values().flatMap((file) => file.dependencies))];
      // The fingerprint precedes the scans, so it never includes a change that they have missed.
      const fingerprint = await fingerprintDirectory(this.#directory, dependencies);
      const update = await this.#awaitUpdate(idleMs);
      if (update !== null) {
        last = update;
        report(update);
        await sleep(this.pauseMs);
      } else if (fingerprint !== null && last !== null && this.#isReadable) {
        const unread = [...(last.unread ?? []), { apps: null, reason: null }];
        return {
          directory: this.#directory,
          dependencies,
          fingerprint,
          pendingUpdate: { ...last, changed: new Map(), warnings: [], unread },
          loaded: this.#loaded,
          known: this.#known,
          previous: this.#previous,
          skipped: this.#skipped,
          skipWarnings: this.#skipWarnings,
        };
      }
    }
  }

  /** Returns the next update, or null after `limitMs` and the two scans that confirm a change. */
  async #awaitUpdate(limitMs: number): Promise<SourceUpdate | null> {
    const deadlineMs = performance.now() + limitMs;
    for (let scans = 0; scans < 2 || performance.now() < deadlineMs; scans += 1) {
      const startedNs = process.hrtime.bigint();
      const update = this.scan();
      if (update !== null) return update;
      if (this.#isSettled) this.onScanned(startedNs);
      await sleep(this.pauseMs);
    }
    return null;
  }

  /** The time until the next scan. It grows with thousands of files, which would otherwise occupy a core. */
  get pauseMs(): number {
    return Math.min(Math.max(SCAN_MIN_MS, this.#listingMs * 10), SCAN_MAX_MS);
  }

  /** Scans the directory once. Returns null if nothing has changed. */
  scan(): SourceUpdate | null {
    const usageBefore = process.threadCpuUsage();
    const skipped = new Set<string>();
    let listing: Map<string, string>;
    this.#isReadable = false;
    this.#isSettled = true;
    try {
      listing = listDocumentFiles(this.#directory, (name) => void skipped.add(name));
    } catch (error) {
      return this.#failed(
        `cannot read ${this.#directory}: ${errorText(error)}; check sources.files.path and its permissions`,
        "cannot be read",
      );
    }
    this.#isReadable = true;
    for (const [name, { dependencies }] of this.#loaded) {
      if (dependencies.length > 0 && listing.has(name))
        listing.set(name, `${listing.get(name)} ${fingerprintFiles(dependencies)}`);
    }
    const { user, system } = process.threadCpuUsage(usageBefore);
    this.#listingMs = (user + system) / 1_000;
    const warnings = this.#reportSkipped(skipped);
    if (listing.size === 0)
      return this.#failed(
        `${this.#directory} has no TOML, YAML or JSON file; add one, or correct sources.files.path`,
        "has no files",
        warnings,
      );
    const previous = this.#previous;
    this.#previous = listing;
    const changed = new Map<string, readonly Declaration[]>();
    let isSettled = previous.keys().every((name) => listing.has(name));
    for (const [name, fingerprint] of listing) {
      if (this.#loaded.get(name)?.fingerprint === fingerprint) continue;
      if (previous.get(name) === fingerprint) this.#load(name, fingerprint, { changed, warnings });
      else isSettled = false;
    }
    this.#isSettled = isSettled;
    const problems = [...listing.keys()].flatMap((name) => this.#loaded.get(name)?.problems ?? []);
    if (isSettled) problems.push(...this.#forgetDeleted(listing));
    const units = [...this.#known];
    const unread = [...listing.keys()].flatMap((name) => this.#loaded.get(name)?.unread ?? []);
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

  /** Returns the new warnings about skipped files. A temporary file that one scan sees causes none. */
  #reportSkipped(skipped: ReadonlySet<string>): string[] {
    const before = this.#skipWarnings;
    const lasting = [...skipped.intersection(this.#skipped)].toSorted();
    const all = lasting.flatMap((name) => skippedFileWarning(join(this.#directory, name)) ?? []);
    this.#skipped = skipped;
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
    this.#previous = new Map();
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

const SCAN_MAX_MS = 2_000;
/** Maximum number of errors, and of warnings, that are reported for one file. */
const LINES_MAX = 20;
