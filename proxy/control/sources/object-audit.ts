/**
 * Finds the published objects that do not have the effect that their files suggest: objects that were
 * changed in another way, and access rules of an app that nothing uses.
 */
import { rulesOfColumn } from "#model/settings/protected-settings.ts";
import type { AppDocument, StoredObject } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { differingFields } from "../apps/objects/documents/object-diff.ts";
import { printObject } from "../apps/objects/documents/print-object.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import { hasAny } from "./app-holds.ts";
import { hasFieldsOf } from "./document-equality.ts";
import type { PassScope } from "./passes/pass-scope.ts";
import type { Declaration } from "./source-update.ts";

export class ObjectAudit {
  readonly #publisher: Publisher;
  readonly #warn: (warning: string) => void;
  /** The current warnings by `objectKey`. */
  readonly #warnings = new Map<string, string>();

  /** `warn` receives each warning when it first appears. */
  constructor(publisher: Publisher, warn: (warning: string) => void) {
    this.#publisher = publisher;
    this.#warn = warn;
  }

  get warnings(): string[] {
    return [...this.#warnings.values()];
  }

  /** The keys of the objects that each pass inspects again. */
  get warnedKeys(): string[] {
    return [...this.#warnings.keys().take(REPEATED_MAX)];
  }

  /** Forgets the objects in the scope that the pass does not publish. */
  keepOnly(wanted: ReadonlyMap<string, unknown>, scope: PassScope): void {
    for (const key of scope.keys) if (!wanted.has(key)) this.#warnings.delete(key);
  }

  async inspect(
    declared: Declaration & { readonly unit: string },
    stored: StoredObject,
  ): Promise<void> {
    const key = objectKey(declared.kind, stored.id);
    const finding =
      (await this.#difference(declared, stored)) ?? (await this.#unusedRules(declared));
    if (finding === null) return void this.#warnings.delete(key);
    const warning = `${declared.unit}: ${finding}`;
    if (this.#warnings.get(key) !== warning) this.#warn(warning);
    this.#warnings.set(key, warning);
  }

  /** Names only the fields, because their values can be secrets. */
  async #difference({ kind, document }: Declaration, stored: StoredObject): Promise<string | null> {
    // Printing parses all of an app's settings.
    if (kind === "apps" && hasFieldsOf(stored, document)) return null;
    const fields = new Set(
      differingFields(
        printObject(kind, stored, APP_SETTINGS),
        printObject(kind, { ...document, nodeId: "", updatedAtMs: 0 }, APP_SETTINGS),
      ),
    );
    if (fields.has("state") && "appId" in document && (await this.#mayUseAutostart(document.appId)))
      fields.delete("state");
    if (fields.size === 0) return null;
    const names = [...fields].slice(0, FIELDS_MAX).join(", ");
    return `${objectKey(kind, document.id)} differs from this file in ${names}; update the file, or restore the object with patina apply`;
  }

  async #mayUseAutostart(appId: string): Promise<boolean> {
    const app = await this.#publisher.backend.get("apps", appId);
    // A restricted host has no rows of apps.
    if (app === null) return true;
    return APP_SETTINGS.decodeColumn(app.settings ?? "").stored?.["auto_start_machines"] === true;
  }

  async #unusedRules({ kind, document }: Declaration): Promise<string | null> {
    const warning = kind === "apps" ? unusedRulesWarning(document as AppDocument) : null;
    const { backend } = this.#publisher;
    if (warning === null || (await hasAny(backend, "hostnames", document.id))) return null;
    return (await hasAny(backend, "machines", document.id)) ? null : warning;
  }
}

/** Returns the warning for an app without hostnames and machines, or null if it has no access rules. */
export function unusedRulesWarning({ id, settings }: AppDocument): string | null {
  const rules = rulesOfColumn(settings);
  if (rules.length === 0) return null;
  return `app ${id} has ${rules.join(" and ")}, but no hostname or machine has that app ID, so nothing is protected`;
}

/** Number of warnings that each pass checks again. The others wait for the periodic verification. */
const REPEATED_MAX = 20;
const FIELDS_MAX = 8;
