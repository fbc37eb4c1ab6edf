/**
 * Stores the digests of the access rules that a member has confirmed. Without them, each restart would close
 * the host's protected apps until a member responds.
 */
import { errorText } from "#base/errors.ts";
import { readStateFile } from "#base/state-file.ts";
import { writePrivately } from "../../hosts/enrollment/record-files.ts";

export class ConfirmedRules {
  readonly keys = new Set<string>();
  /** Resolves once `keys` has the stored digests. An unreadable file confirms nothing. */
  readonly loaded: Promise<void>;
  readonly #path: string;
  #saved = "[]";

  constructor(path: string) {
    this.#path = path;
    this.loaded = this.#load();
  }

  /** Writes the file if `keys` has changed. Returns a warning if that fails. */
  async save(): Promise<string[]> {
    const text = JSON.stringify([...this.keys]);
    try {
      if (text !== this.#saved) await writePrivately(this.#path, text);
      this.#saved = text;
      return [];
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code ?? errorText(error);
      return [`cannot write ${this.#path} (${code}), so a restart can interrupt protected apps`];
    }
  }

  async #load(): Promise<void> {
    const schema = (content: unknown) => (Array.isArray(content) ? content.map(String) : null);
    const policy = { onDamage: "ignore", onReadError: "ignore" } as const;
    const stored = (await readStateFile(this.#path, schema, policy)) ?? [];
    for (const key of stored) this.keys.add(key);
    this.#saved = JSON.stringify(stored);
  }
}
