/**
 * Carries out the removal of a source's obsolete machines. `MachineHandover` decides how long each one serves.
 * This class probes the replacements, drains the old machines, and orders their removal relative to changes
 * of their apps. The reconciler calls `begin` before it writes anything in a pass, and `review` afterwards.
 */
import { errorText } from "#base/errors.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import type {
  AppDocument,
  MachineDocument,
  ServiceDocument,
  StoredObject,
} from "../../../replica/store/write/objects.ts";
import { hostRulesIn } from "../../../routing/rules/rule-settings.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { objectKey, type Publisher } from "../apps/objects/publisher.ts";
import { type Handovers, MachineHandover } from "./machine-handover.ts";
import { isSiteMachine } from "./sites/site-machines.ts";
import type { DeclarationsByUnit } from "./source-policy.ts";
import type { SourceName, Wanted } from "./source-update.ts";

/** Finds out why a published machine cannot serve, apart from its checks. */
export interface MachineProbes {
  /** Returns null if a server accepts connections, and otherwise the reason. Never rejects. */
  readonly checkPort: (service: ServiceDocument) => Promise<string | null>;
  /** Returns why the cluster has rejected a restricted host's machine. */
  readonly rejectionOf?: (id: string) => string | undefined;
}

interface RetirementOptions {
  readonly source: SourceName;
  readonly publisher: Publisher;
  readonly probes: MachineProbes;
  readonly isRestrictedHost: boolean;
  readonly warn: (text: string) => void;
  /** Requests another pass. */
  readonly onChange: () => void;
}

interface RetirementPass {
  /** The declared machines, including those that this pass does not write. */
  readonly machines: readonly Wanted[];
  /** The apps that this pass would write, if it also removes something. */
  readonly apps: readonly Wanted[];
  /** All declarations, including the apps that a restricted host cannot write. */
  readonly declarations: DeclarationsByUnit;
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
  /** The declared machines that already had their addresses before this pass. */
  readonly settled: ReadonlySet<string>;
}

export class MachineRetirement {
  readonly #options: RetirementOptions;
  readonly #handover: MachineHandover;
  /** The last result for each replacement without a check. Null means that it has accepted a connection. */
  #ports = new Map<string, { failure: string | null; isRunning: boolean }>();
  readonly #drains = new Map<string, { readonly abort: () => void; isDone: boolean }>();
  /** The settings that a restricted host declared in the previous pass, by app. */
  #unwritten = new Map<string, AppDocument["settings"]>();
  #timer: NodeJS.Timeout | undefined;

  constructor(options: RetirementOptions) {
    this.#options = options;
    this.#handover = new MachineHandover({
      source: options.source,
      read: (id) => options.publisher.backend.get("machines", id),
      obstacleOf: (machine, name) => this.#obstacleOf(machine, name),
      nowMs: () => performance.now(),
    });
  }

  /** Rejects if the store fails. */
  async begin(pass: RetirementPass): Promise<RetirementPlan> {
    const { backend, nodeId } = this.#options.publisher;
    const settled = new Set<string>();
    for (const { document, digest, site } of pass.machines) {
      const claim = this.#originOf(document.id)?.claim;
      if (claim && (site !== undefined || claim.digest === digest)) settled.add(document.id);
      if (claim?.isDraining === true) await this.#revive(document.id);
    }
    const old: StoredObject<"machines">[] = [];
    for (const id of pass.obsolete) {
      const stored = await backend.get("machines", id);
      if (stored !== null) old.push(stored);
    }
    const oldByApp = Map.groupBy(old, ({ appId }) => appId);
    const exposed = this.#findUnapproved(pass.declarations);
    const [weakened, switched, delayed] = [new Set<string>(), new Set<string>(), new Set<string>()];
    const declared = pass.machines.map(({ document }) => document as MachineDocument);
    const origins = [...old, ...declared].filter(({ services }) => services[0]?.serverName);
    for (const { document } of pass.apps) {
      const { id, settings } = document as AppDocument;
      const stored = await backend.get("apps", id);
      if (stored?.nodeId !== nodeId) continue;
      const change = this.#options.publisher.compareProtection(id, stored.settings, settings);
      if (change.weakened.length > 0) weakened.add(id);
      // A stricter rule cannot wait for a handover, because it must precede the new machines and hostnames.
      if (change.tightened.length > 0) {
        if (weakened.has(id)) exposed.add(id);
        continue;
      }
      const hasOrigin = oldByApp.has(id) && origins.some(({ appId }) => appId === id);
      if (hasOrigin && changesOnlyHosts(stored.settings, settings)) switched.add(id);
      if (weakened.has(id) || switched.has(id)) delayed.add(id);
    }
    // A replacement that never accepted a connection must not receive requests if a server later uses its port.
    const hasFailed = (id: string): boolean =>
      ![undefined, null, NO_RESULT].includes(this.#ports.get(id)?.failure);
    const evicted = new Set(
      old.filter(({ id, appId }) => exposed.has(appId) || hasFailed(id)).map(({ id }) => id),
    );
    return { ...pass, evicted, oldByApp, weakened, delayed, switched, settled };
  }

  /** Returns false while a machine that needs the app's previous settings can receive requests. */
  mayWrite({ oldByApp, weakened, switched }: RetirementPlan, { document }: Wanted): boolean {
    const claims = (oldByApp.get(document.id) ?? []).flatMap(
      ({ id }) => this.#originOf(id)?.claim ?? [],
    );
    if (weakened.has(document.id)) return claims.length === 0;
    return !switched.has(document.id) || claims.every(({ isDraining }) => isDraining);
  }

  /** Returns the obsolete machines that must stay, including those that are draining. Rejects if the store fails. */
  async review(plan: RetirementPlan): Promise<Handovers> {
    const declared = plan.machines.map(({ document }) => document as MachineDocument);
    const { publisher, source } = this.#options;
    const { settled, switched, obsolete } = plan;
    const result = await this.#handover.review(declared, obsolete, { settled, switched });
    for (const id of obsolete) {
      const isDue = result.replaced.has(id) && source === "files";
      if (!isDue && this.#originOf(id)?.claim?.isDraining !== true) continue;
      const stored = await publisher.backend.get("machines", id);
      if (stored?.nodeId !== publisher.nodeId) continue;
      const { appId } = stored;
      if (!this.#drains.has(id) && this.#drains.size < DRAINS_MAX)
        await this.#drain(id, plan.weakened.has(appId) ? SHORT_DRAIN_MS : DRAIN_MS);
      if (this.#drains.get(id)?.isDone === true) continue;
      result.kept.set(id, { appId, state: this.#drains.has(id) ? "draining" : "waiting" });
    }
    const current = new Set(obsolete);
    for (const id of this.#drains.keys()) if (!current.has(id)) this.#endDrain(id);
    // A result is valid for one handover, because a later one can return to an address whose server has stopped.
    const waiting = new Set(
      result.kept.values().flatMap(({ appId, state }) => (state === "waiting" ? [appId] : [])),
    );
    const probed = new Set(declared.flatMap(({ id, appId }) => (waiting.has(appId) ? id : [])));
    this.#ports = new Map(this.#ports.entries().filter(([id]) => probed.has(id)));
    clearTimeout(this.#timer);
    if (result.isStarting || this.#drains.size >= DRAINS_MAX)
      this.#timer = setTimeout(this.#options.onChange, POLL_MS).unref();
    return result;
  }

  stop(): void {
    clearTimeout(this.#timer);
    for (const id of this.#drains.keys()) this.#endDrain(id);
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

  /** Starts a probe if one is needed. A site's backend without a check must accept a connection. */
  #obstacleOf({ id, services, checks }: StoredObject<"machines">, name: string): string | null {
    const { probes } = this.#options;
    const rejection = probes.rejectionOf?.(id);
    if (rejection !== undefined) return `is rejected by the cluster: ${rejection}`;
    const service = services.find((one) => one.name === name && HTTP_PROTOCOLS.has(one.protocol));
    if (!service || checks.length > 0 || !isSiteMachine({ kind: "machines", id })) return null;
    const port = this.#ports.getOrInsert(id, { failure: NO_RESULT, isRunning: false });
    if (port.failure === null) return null;
    if (!port.isRunning) {
      port.isRunning = true;
      const address = service.resolvedAddress ?? service.address;
      void probes.checkPort({ ...service, address }).then((failure) => {
        Object.assign(port, { failure, isRunning: false });
        if (failure === null) this.#options.onChange();
      });
    }
    return `accepts no connection: ${port.failure}`;
  }

  /** The claim is marked first, so that the cordon is known to be this source's even after a crash. */
  async #drain(id: string, limitMs: number): Promise<void> {
    const { publisher, warn, onChange } = this.#options;
    await this.#mark(id, true);
    await publisher.backend.act({ kind: "cordon", id, isCordoned: true });
    const controller = new AbortController();
    const drain = { abort: () => controller.abort(), isDone: false };
    const timer = setTimeout(drain.abort, limitMs).unref();
    this.#drains.set(id, drain);
    const finish = (failure: string | null): void => {
      clearTimeout(timer);
      if (this.#drains.get(id) !== drain) return;
      if (failure !== null) warn(`machines/${id} is removed without a complete drain: ${failure}`);
      drain.isDone = true;
      onChange();
    };
    publisher.backend.drain(id, controller.signal).then(
      ({ isDrained }) => finish(isDrained ? null : `it timed out after ${limitMs / 1_000} seconds`),
      (error: unknown) => finish(errorText(error)),
    );
  }

  /** Returns a draining machine to service, because the edit that replaced it was reverted. */
  async #revive(id: string): Promise<void> {
    this.#endDrain(id);
    this.#handover.forget(id);
    const { backend, nodeId } = this.#options.publisher;
    if ((await backend.get("machines", id))?.nodeId === nodeId)
      await backend.act({ kind: "cordon", id, isCordoned: false });
    await this.#mark(id, undefined);
  }

  #endDrain(id: string): void {
    this.#drains.get(id)?.abort();
    this.#drains.delete(id);
  }

  async #mark(id: string, isDraining: true | undefined): Promise<void> {
    const origin = this.#originOf(id);
    if (origin?.claim)
      await this.#options.publisher.saveOrigin({
        ...origin,
        claim: { ...origin.claim, isDraining },
      });
  }

  #originOf(id: string) {
    return this.#options.publisher.origins.get(objectKey("machines", id));
  }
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

const NO_RESULT = "no result yet";
/** Equals the time that a site gives a slow response. */
const DRAIN_MS = 600_000;
/** Limits the time for which an open WebSocket delays a change of the app's settings. */
const SHORT_DRAIN_MS = 30_000;
/** Each drain polls every edge. Further machines keep serving until a drain has finished. */
const DRAINS_MAX = 64;
/** Interval between passes while a replacement is starting. */
const POLL_MS = 250;
