/** Logs new warnings about the hostnames in the rules of a source's apps. The views get theirs from `SettingScan`. */
import { errorText } from "#base/errors.ts";
import { ruleHostnamesIn, unusedRuleWarnings } from "../../apps/objects/documents/rule-warnings.ts";
import type { ObjectBackend } from "../../apps/objects/object-backend.ts";
import type { Wanted } from "../source-update.ts";

export class UnusedRuleLog {
  readonly #backend: ObjectBackend;
  readonly #warn: (text: string) => void;
  #logged: ReadonlySet<string> = new Set();

  constructor(backend: ObjectBackend, warn: (text: string) => void) {
    this.#backend = backend;
    this.#warn = warn;
  }

  async update(wanted: Iterable<Wanted>): Promise<void> {
    const current = new Set<string>();
    for (const { unit, document } of wanted) {
      if (!("settings" in document) || ruleHostnamesIn(document.settings).length === 0) continue;
      const lines = await unusedRuleWarnings(this.#backend, document.id).catch((error: unknown) => [
        `the hostnames in its rules could not be checked: ${errorText(error)}`,
      ]);
      for (const line of lines) current.add(`${unit}: app ${document.id}: ${line}`);
    }
    for (const line of current.difference(this.#logged)) this.#warn(line);
    this.#logged = current;
  }
}
