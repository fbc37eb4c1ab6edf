/**
 * Stores the parts of a source's definitions that a member has confirmed. Without them, each restart would
 * close the host's protected apps until a member responds.
 */
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { readStateFile } from "#base/state-file.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { compareProtection } from "../../../filters/protection-changes.ts";
import { writePrivately } from "../../hosts/enrollment/record-files.ts";
import {
  type AppDifferences,
  DEFAULT_SERVICE,
  digestOfValue,
} from "../../hosts/uplink/app-comparison.ts";
import type { WantedApp } from "./wanted-apps.ts";

export class ConfirmedRules {
  /** The `rulesKey` of each definition for which the cluster has the same or stricter access rules. */
  readonly keys = new Set<string>();
  /**
   * The values by app and path that the source defines or has defined, and that the cluster has. Undefined
   * means that the setting is unset in the cluster.
   */
  readonly approved = new Map<string, Map<string, unknown>>();
  /** Resolves once the files have been read. An unreadable file confirms nothing. */
  readonly loaded: Promise<void>;
  readonly #keysPath: string;
  readonly #approvedPath: string;
  /** Caches the last comparison for each `rulesKey`, because long rules take a while to compare. */
  readonly #comparisons = new Map<string, { digest: string; isCovered: boolean }>();
  readonly #savedByPath = new Map<string, string>();

  constructor(stateFolder: string, source: string) {
    this.#keysPath = join(stateFolder, `confirmed-rules-${source}.json`);
    this.#approvedPath = join(stateFolder, `approved-settings-${source}.json`);
    this.loaded = this.#load();
  }

  /** Returns whether the cluster is known to protect an app at least as well as its definition does. */
  covers({ query, values, rules, rulesKey }: WantedApp): boolean {
    if (this.keys.has(rulesKey)) return true;
    const approved = this.approved.get(query.app) ?? new Map<string, unknown>();
    // A missing default service concerns only the named backends.
    const names = rules.filter((name) => name !== DEFAULT_SERVICE);
    // An unconfirmed setting may exempt clients from a rule. Routes cannot do that.
    if (names.some((name) => name !== "routes" && !approved.has(name))) return false;
    const select = (all: ReadonlyMap<string, unknown>) =>
      Object.fromEntries(names.map((name) => [name, all.get(name)]));
    const digest = digestOfValue(select(approved));
    const cached = this.#comparisons.get(rulesKey);
    if (cached?.digest === digest) return cached.isCovered;
    const { tightened } = compareProtection(select(approved), select(values), { appId: query.app });
    this.#comparisons.set(rulesKey, { digest, isCovered: tightened.length === 0 });
    return tightened.length === 0;
  }

  /** Returns the digests of the confirmed values that a definition has changed or removed, by path. */
  listEdited({ query }: WantedApp): (readonly [path: string, digest: string])[] {
    return [...(this.approved.get(query.app) ?? [])]
      .map(([path, value]) => [path, digestOfValue(value)] as const)
      .filter(([path, digest]) => digest !== (query.settings[path] ?? ""));
  }

  /** Stores a member's response. `replaced` has the paths from `listEdited` whose value the cluster no longer has. */
  record(one: WantedApp, differences: AppDifferences, replaced: readonly string[]): void {
    const { query, values, rules, rulesKey } = one;
    const differing = new Set(differences.settings);
    const isMet = rules.length > 0 && !rules.some((path) => differing.has(path));
    if (differences.isGranted && (isMet || differences.coversRules === true))
      this.keys.add(rulesKey);
    else this.keys.delete(rulesKey);
    if (!differences.isGranted) return void this.approved.delete(query.app);
    const approved = this.approved.getOrInsert(query.app, new Map());
    for (const path of replaced) approved.delete(path);
    for (const [path, value] of values) {
      if (!differing.has(path)) approved.set(path, value);
      else if (digestOfValue(approved.get(path)) === query.settings[path]) approved.delete(path);
    }
  }

  /** Forgets the definitions and apps that a source no longer has. */
  keepOnly(wanted: readonly WantedApp[]): void {
    const rulesKeys = new Set(wanted.map(({ rulesKey }) => rulesKey));
    const apps = new Set(wanted.map(({ query }) => query.app));
    for (const key of this.keys.difference(rulesKeys)) this.keys.delete(key);
    for (const key of this.#comparisons.keys())
      if (!rulesKeys.has(key)) this.#comparisons.delete(key);
    for (const app of this.approved.keys()) if (!apps.has(app)) this.approved.delete(app);
  }

  /** Writes the files that have changed. Returns a warning for each failure. */
  async save(): Promise<string[]> {
    const settings = [...this.approved].flatMap(([app, values]) =>
      [...values].map(([path, value]) => ({ app, path, value })),
    );
    const warnings = await this.#write(this.#keysPath, [...this.keys]);
    return warnings.concat(await this.#write(this.#approvedPath, settings));
  }

  async #write(path: string, list: readonly unknown[]): Promise<string[]> {
    const text = JSON.stringify(list);
    try {
      if (text !== this.#savedByPath.get(path)) await writePrivately(path, text);
      this.#savedByPath.set(path, text);
      return [];
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code ?? errorText(error);
      return [`cannot write ${path} (${code}), so a restart can interrupt protected apps`];
    }
  }

  async #load(): Promise<void> {
    for (const key of await this.#read(this.#keysPath)) this.keys.add(String(key));
    for (const { app, path, value } of (await this.#read(this.#approvedPath)).filter(isObject))
      this.approved.getOrInsert(String(app), new Map()).set(String(path), value);
  }

  async #read(path: string): Promise<unknown[]> {
    const schema = (content: unknown) => (Array.isArray(content) ? (content as unknown[]) : null);
    const policy = { onDamage: "ignore", onReadError: "ignore" } as const;
    const stored = (await readStateFile(path, schema, policy)) ?? [];
    this.#savedByPath.set(path, JSON.stringify(stored));
    return stored;
  }
}
