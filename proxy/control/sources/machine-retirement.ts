/**
 * Orders the removal of a source's obsolete machines relative to changes of their apps. The reconciler calls
 * `begin` before it writes anything in a pass.
 */
import type { AppDocument, MachineDocument } from "#replica/store/write/objects.ts";
import { hostRulesIn } from "#routing/rules/rule-settings.ts";
import type { ProtectionChange } from "../../filters/protection-changes.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import { forEachObject } from "./passes/each-object.ts";
import type { PassScope } from "./passes/pass-scope.ts";
import { type Replacement, SourceHandovers } from "./source-handovers.ts";
import type { DeclarationsByUnit, SourceContext } from "./source-policy.ts";
import type { Wanted } from "./source-update.ts";

interface RetirementOptions extends SourceContext {
  readonly isRestrictedHost: boolean;
}

interface RetirementPass {
  /** The declared machines, including those that this pass does not write. */
  readonly machines: readonly Wanted[];
  /** The apps that this pass would write, if it also removes something. */
  readonly apps: readonly Wanted[];
  /** Its declarations include the apps that a restricted host cannot write. */
  readonly scope: PassScope;
  /** The IDs of the obsolete machines. */
  readonly obsolete: readonly string[];
}

export interface RetirementPlan extends RetirementPass {
  /** The machines that must be removed before any app is written. */
  readonly evicted: ReadonlySet<string>;
  /** The obsolete machines by the ID of their app. */
  readonly oldByApp: ReadonlyMap<string, readonly { readonly id: string }[]>;
  /** The apps whose access rules become weaker. They are written after their obsolete machines are removed. */
  readonly weakened: ReadonlySet<string>;
  /** The changed apps that need not precede their new machines and hostnames. */
  readonly delayed: ReadonlySet<string>;
  /** The apps that send another `Host` to their new origin. They are written when that origin takes over. */
  readonly switched: ReadonlySet<string>;
  /** The obsolete machines that must stay for now. */
  readonly kept: ReadonlyMap<string, Replacement>;
  readonly problems: readonly string[];
}

/**
 * `evict` deletes the old machines before anything is written, because neither version of the access rules suits
 * both backends. `delay` writes the app after they are deleted, because they need its previous settings.
 * `switch` does so without a drain, because the new origin needs its own `Host` as soon as it serves.
 */
export type ChangeOrder = "normal" | "evict" | "delay" | "switch";

export class MachineRetirement {
  readonly handovers: SourceHandovers;
  readonly #options: RetirementOptions;
  /** The settings that a restricted host declared in the previous pass, by app. */
  #unwritten = new Map<string, AppDocument["settings"]>();

  constructor(options: RetirementOptions) {
    this.#options = options;
    this.handovers = new SourceHandovers(options);
  }

  /** The plan's `machines` replace the declared ones. Rejects if the store fails. */
  async begin(pass: RetirementPass): Promise<RetirementPlan> {
    const { backend, nodeId } = this.#options.publisher;
    const found = await forEachObject(pass.obsolete, (id) => backend.get("machines", id));
    const old = found.filter((stored) => stored !== null);
    const oldByApp = Map.groupBy(old, ({ appId }) => appId);
    const exposed = this.#findUnapproved(pass.scope.declarations);
    const weakened = new Set<string>();
    const switched = new Set<string>();
    const delayed = new Set<string>();
    const declared = pass.machines.map(({ document }) => document as MachineDocument);
    const origins = [...old, ...declared].filter(({ services }) => services[0]?.serverName);
    const appsWithOrigin = new Set(origins.map(({ appId }) => appId));
    await forEachObject(pass.apps, async ({ document }) => {
      const { id, settings } = document as AppDocument;
      const stored = await backend.get("apps", id);
      if (stored?.nodeId !== nodeId) return;
      const change = this.#options.publisher.compareProtection(id, stored.settings, settings);
      if (change.weakened.length > 0) weakened.add(id);
      const hasOrigin = oldByApp.has(id) && appsWithOrigin.has(id);
      const order = orderOf(change, hasOrigin && changesOnlyHosts(stored.settings, settings));
      if (order === "evict") exposed.add(id);
      if (order === "switch") switched.add(id);
      if (order === "switch" || order === "delay") delayed.add(id);
    });
    const evicted = new Set(old.flatMap(({ id, appId }) => (exposed.has(appId) ? id : [])));
    const handovers = await this.handovers.update({
      machines: pass.machines,
      scope: pass.scope,
      old: old.filter(({ id, nodeId: owner }) => owner === nodeId && !evicted.has(id)),
      weakened,
      switched,
    });
    return { ...pass, ...handovers, evicted, oldByApp, weakened, delayed, switched };
  }

  /** Returns false while a machine that needs the app's previous settings can receive requests. */
  mayWrite({ oldByApp, weakened, switched }: RetirementPlan, { document }: Wanted): boolean {
    const claims = (oldByApp.get(document.id) ?? []).flatMap(
      ({ id }) => this.#originOf(id)?.claim ?? [],
    );
    if (weakened.has(document.id)) return claims.length === 0;
    return !switched.has(document.id) || claims.every(({ isDraining }) => isDraining);
  }

  /** Returns the apps whose rules a restricted host's edit weakens. An admin can apply that change at any time. */
  #findUnapproved(declarations: DeclarationsByUnit): Set<string> {
    if (!this.#options.isRestrictedHost || this.#options.source !== "files") return new Set();
    const before = this.#unwritten;
    const apps = [...declarations.values()].flat().filter(({ kind }) => kind === "apps");
    this.#unwritten = new Map(
      apps.map(({ document }) => [document.id, (document as AppDocument).settings]),
    );
    const isWeakened = (id: string): boolean =>
      this.#options.publisher.compareProtection(id, before.get(id), this.#unwritten.get(id))
        .weakened.length > 0;
    return new Set(before.keys().filter(isWeakened));
  }

  #originOf(id: string) {
    return this.#options.publisher.origins.get(objectKey("machines", id));
  }
}

/** A stricter rule cannot wait for a handover, because it must precede the new machines and hostnames. */
export function orderOf(
  { tightened, weakened }: ProtectionChange,
  isSwitched: boolean,
): ChangeOrder {
  if (tightened.length > 0) return weakened.length > 0 ? "evict" : "normal";
  if (isSwitched) return "switch";
  return weakened.length > 0 ? "delay" : "normal";
}

/** Returns false if `upstream_tls` changes too, because the new origin cannot pass its check without it. */
export function changesOnlyHosts(...columns: AppDocument["settings"][]): boolean {
  const [before, after] = columns.map((column) => {
    const settings = APP_SETTINGS.decodeColumn(column ?? "").stored ?? {};
    const hosts = JSON.stringify([settings["upstream_host"], hostRulesIn(settings)]);
    return { hosts, tls: JSON.stringify(settings["upstream_tls"]) };
  });
  return before?.hosts !== after?.hosts && before?.tls === after?.tls;
}
