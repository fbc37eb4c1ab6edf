/**
 * Stores the parts of a source's definitions that a member has confirmed. Without them, each restart would
 * close the host's protected apps until a member responds.
 */
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { readStateFile } from "#base/state-file.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { writePrivately } from "../../hosts/enrollment/record-files.ts";

export class ConfirmedRules {
  /** The `rulesKey` of each definition whose access rules the cluster has. */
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
  readonly #savedByPath = new Map<string, string>();

  constructor(stateFolder: string, source: string) {
    this.#keysPath = join(stateFolder, `confirmed-rules-${source}.json`);
    this.#approvedPath = join(stateFolder, `approved-settings-${source}.json`);
    this.loaded = this.#load();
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
