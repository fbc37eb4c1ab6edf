/** Logs new warnings about the hostnames in the rules of a source's apps. The views get theirs from `SettingScan`. */
import { errorText } from "#base/errors.ts";
import { ruleHostnamesIn, unusedRuleWarnings } from "../../apps/objects/documents/rule-warnings.ts";
import type { ObjectBackend } from "../../apps/objects/object-backend.ts";
import { forEachObject } from "../passes/each-object.ts";
import type { Wanted } from "../source-update.ts";

export class UnusedRuleLog {
  readonly #backend: ObjectBackend;
  readonly #warn: (text: string) => void;
  readonly #loggedByApp = new Map<string, readonly string[]>();

  constructor(backend: ObjectBackend, warn: (text: string) => void) {
    this.#backend = backend;
    this.#warn = warn;
  }

  /** `wanted` has the declared objects of the apps in `appIds`. */
  async update(wanted: Iterable<Wanted>, appIds: readonly string[]): Promise<void> {
    const ruled = [...wanted].filter(
      ({ document }) => "settings" in document && ruleHostnamesIn(document.settings).length > 0,
    );
    const found = await forEachObject(ruled, async ({ unit, document: { id } }) => {
      const texts = await unusedRuleWarnings(this.#backend, id).catch((error: unknown) => [
        `the hostnames in its rules could not be checked: ${errorText(error)}`,
      ]);
      const lines = [...new Set(texts)].map((text) => `${unit}: app ${id}: ${text}`);
      for (const line of lines) if (!this.#loggedByApp.get(id)?.includes(line)) this.#warn(line);
      return { id, lines };
    });
    for (const id of appIds) this.#loggedByApp.delete(id);
    for (const { id, lines } of found) if (lines.length > 0) this.#loggedByApp.set(id, lines);
  }
}
