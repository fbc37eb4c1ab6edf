/**
 * Delays a change to a live site until the machines that it adds can serve and have reached the edges. Those
 * machines are published first, which is safe because the published definition sends no requests to them.
 */
import type { AppDocument, MachineDocument } from "../../../../../replica/store/write/objects.ts";
import type { Origin } from "../../../../../replica/store/write/origins.ts";
import { objectKey, type Publisher } from "../../../apps/objects/publisher.ts";
import { authAppOf } from "../auth-app.ts";
import { isServing, REPLICATION_MS } from "../../machine-handover.ts";
import { appIdOf, type Wanted } from "../../source-update.ts";
import { MACHINES_SAMPLED } from "./needed-machines.ts";
import { useOf, usesAuthServer } from "./service-use.ts";
import type { SiteDefinition } from "./site-states.ts";

interface StagingPass {
  readonly definitions: readonly SiteDefinition[];
  readonly wanted: ReadonlyMap<string, Wanted>;
  readonly obsolete: readonly Origin[];
}

interface Change {
  /** The machines that the change waits for. */
  readonly awaited: readonly Wanted[];
  /** The apps whose other objects stay as they are in the meantime. */
  readonly frozenApps: readonly string[];
  /** The hostnames that still lead to another app. */
  readonly moving: readonly Wanted[];
}

interface Wait {
  readonly sinceMs: number;
  /** The time at which the change can be applied. It is Infinity until the machines can serve. */
  readonly readyMs: number;
}

export class StagedChanges {
  readonly #publisher: Publisher;
  #waits = new Map<string, Wait>();
  /** The time until which edges may still route a moved hostname to each deleted app. */
  readonly #drainedMs = new Map<string, number>();

  constructor(publisher: Publisher) {
    this.#publisher = publisher;
  }

  /** Returns the keys of the objects that must not change yet, and the time of the next review. */
  async review(pass: StagingPass): Promise<{ delayed: string[]; dueMs: number }> {
    const pending = pass.definitions.filter(({ app, hostnames }) =>
      [app, ...hostnames].some((one) => this.#isPending(one)),
    );
    const objects = pending.length > 0 ? [...pass.wanted.values()] : [];
    const bySite = Map.groupBy(objects, ({ site }) => site);
    const waits = new Map<string, Wait>();
    const changes: Change[] = [];
    let dueMs = Infinity;
    for (const definition of pending) {
      const { id } = definition.app.document;
      const machines = (bySite.get(id) ?? []).filter(({ kind }) => kind === "machines");
      const change = await this.#changeOf(definition, machines);
      if (change.awaited.length === 0) continue;
      const isReady = await this.#canServe(change.awaited);
      const nowMs = performance.now();
      const before = this.#waits.get(id) ?? { sinceMs: nowMs, readyMs: isReady ? nowMs : Infinity };
      const readyMs = Math.min(before.readyMs, isReady ? nowMs + REPLICATION_MS : Infinity);
      // The wait is retained after it has expired, so that a failed write does not restart it.
      waits.set(id, { ...before, readyMs });
      const releaseMs = Math.min(readyMs, before.sinceMs + WAIT_MAX_MS);
      for (const appId of change.frozenApps)
        if (!pass.wanted.has(objectKey("apps", appId)))
          this.#drainedMs.set(appId, releaseMs + REPLICATION_MS);
      if (nowMs >= releaseMs) continue;
      changes.push(change);
      dueMs = Math.min(dueMs, readyMs < Infinity ? readyMs : nowMs + POLL_MS);
    }
    this.#waits = waits;
    for (const [appId, untilMs] of this.#drainedMs)
      if (untilMs <= performance.now()) this.#drainedMs.delete(appId);
      else dueMs = Math.min(dueMs, untilMs);
    return { delayed: dueMs < Infinity ? await this.#delayedBy(changes, pass) : [], dueMs };
  }

  async #changeOf({ app, hostnames }: SiteDefinition, machines: Wanted[]): Promise<Change> {
    const { backend, nodeId } = this.#publisher;
    const next = app.document as AppDocument;
    const stored = this.#isPending(app) ? await backend.get("apps", next.id) : null;
    const isAdded = ({ document }: Wanted): boolean => {
      const { appId, services } = document as MachineDocument;
      if (stored === null) return false;
      if (appId !== next.id) return !usesAuthServer(stored);
      return services.every(
        ({ name }) => useOf(stored, name) === "unused" && useOf(next, name) !== "unused",
      );
    };
    const added = machines.filter(isAdded);
    const frozenApps = added.length > 0 ? [next.id] : [];
    const moving: Wanted[] = [];
    for (const one of hostnames.filter((hostname) => this.#isPending(hostname))) {
      const hostname = await backend.get("hostnames", one.document.id);
      if (hostname?.nodeId !== nodeId || hostname.appId === next.id) continue;
      moving.push(one);
      frozenApps.push(hostname.appId, authAppOf(hostname.appId));
    }
    return {
      awaited: added.length === 0 && moving.length > 0 ? machines : added,
      frozenApps,
      moving,
    };
  }

  /** Returns whether each service of these machines has a healthy machine on any host. */
  async #canServe(machines: readonly Wanted[]): Promise<boolean> {
    for (const { document } of machines) {
      const { appId, services } = document as MachineDocument;
      const query = { appId, after: "", limit: MACHINES_SAMPLED };
      const stored = await this.#publisher.backend.list("machines", query);
      if (!services.every(({ name }) => stored.some((one) => isServing(one, name)))) return false;
    }
    return true;
  }

  async #delayedBy(changes: readonly Change[], pass: StagingPass): Promise<string[]> {
    const frozen = new Set(changes.flatMap(({ frozenApps }) => frozenApps));
    const awaited = new Set(changes.flatMap((change) => change.awaited));
    const moving = new Set(changes.flatMap((change) => change.moving));
    const delayed: string[] = [];
    for (const [key, one] of pass.wanted) {
      const isFrozen = frozen.has(appIdOf(one.document));
      if (moving.has(one) || (isFrozen && !awaited.has(one) && this.#isPending(one)))
        delayed.push(key);
    }
    for (const { kind, id } of pass.obsolete) {
      const stored = await this.#publisher.backend.get(kind, id);
      const appId = stored !== null && "appId" in stored ? stored.appId : id;
      if (frozen.has(appId) || this.#drainedMs.has(appId)) delayed.push(objectKey(kind, id));
    }
    return delayed;
  }

  #isPending({ kind, document, digest }: Wanted): boolean {
    return this.#publisher.origins.get(objectKey(kind, document.id))?.claim?.digest !== digest;
  }
}

/** Bounds the delay, because the change may also add an access rule or replace a password. */
const WAIT_MAX_MS = 5_000;
const POLL_MS = 100;
