/** Publishes, removes and verifies the single objects of one source, and retries failures with backoff. */
import { errorCode, errorText } from "#base/errors.ts";
import type { HostnameDocument, StoredObject } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { namesIn } from "../../apps/objects/machine-addresses.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { type AppHolds, protectsRoutes } from "../app-holds.ts";
import { hasFieldsOf } from "../document-equality.ts";
import type { HostnameRetention } from "../hostname-retention.ts";
import type { ObjectAudit } from "../object-audit.ts";
import type { SourcePolicies, SourcePolicy } from "../source-policy.ts";
import { appsOf, type SourceError, type SourceName, type Wanted } from "../source-update.ts";
import { forEachObject } from "./each-object.ts";
import type { PassScope } from "./pass-scope.ts";

interface ObjectWriterOptions {
  readonly source: SourceName;
  readonly policies: SourcePolicies;
  readonly publisher: Publisher;
  readonly holds: AppHolds;
  readonly audit: ObjectAudit | undefined;
  /** See `PassPlanner.verified`. */
  readonly verified: Set<string>;
  /** Requests another pass. */
  readonly onChange: () => void;
}

/** Work on an object that has failed, or that cannot be done yet. */
interface Deferred {
  /** The digest that was tried. Another declaration is tried immediately. */
  readonly digest: string;
  readonly problem: SourceError | null;
  /** Number of calls to `retry` between two attempts. It doubles with each failure. */
  readonly backoff: number;
  retriesLeft: number;
}

export class ObjectWriter {
  /** The reasons why objects were neither published nor removed in the current pass. */
  delays: string[] = [];
  /** True if another source holds an object of the current pass. */
  hasHeldObjects = false;
  /** The writes since the reconciler last reset these numbers. */
  counts = { published: 0, removed: 0 };
  readonly #options: ObjectWriterOptions;
  readonly #policy: SourcePolicy;
  readonly #deferred = new Map<string, Deferred>();

  constructor(options: ObjectWriterOptions) {
    this.#options = options;
    this.#policy = options.policies[options.source];
  }

  get failures(): SourceError[] {
    return [...this.#deferred.values()].flatMap(({ problem }) => problem ?? []);
  }

  /** The keys of the objects that wait for `retry`. */
  get deferredKeys(): Iterable<string> {
    return this.#deferred.keys();
  }

  retry(): void {
    for (const deferred of this.#deferred.values()) deferred.retriesLeft -= 1;
  }

  /** Drops the deferred work of the objects on which a pass does not work. */
  keepOnly(isIncluded: (key: string) => boolean): void {
    for (const key of this.#deferred.keys()) if (!isIncluded(key)) this.#deferred.delete(key);
  }

  /** Returns whether this exact declaration has been published. */
  has({ kind, document, digest, unit, instance }: Wanted): boolean {
    const { publisher, source } = this.#options;
    const claim = publisher.origins.get(objectKey(kind, document.id))?.claim;
    return (
      claim?.source === source &&
      claim.digest === digest &&
      claim.unit === unit &&
      claim.instance === instance
    );
  }

  async publish(wanted: Wanted, scope: PassScope): Promise<void> {
    const { publisher, source, audit, verified, onChange } = this.#options;
    const { kind, document, digest, unit, instance } = wanted;
    const key = objectKey(kind, document.id);
    const origin = publisher.origins.get(key);
    const claim = { source, unit, digest, ...(instance === undefined ? {} : { instance }) };
    const previous = origin?.claim?.source === source ? origin.claim : null;
    const isSuccessor =
      instance !== undefined &&
      previous !== null &&
      (previous.unit !== unit || (previous.instance ?? instance) !== instance);
    const label = `${unit}: ${key} was not published`;
    await this.#attempt({ key, digest, label, apps: appsOf(wanted) }, async () => {
      if (origin !== undefined && previous?.digest === digest && !isSuccessor) {
        // The declaration has only moved to another unit.
        const { accessEntries } = previous;
        await publisher.saveOrigin({ ...origin, claim: { ...claim, accessEntries } });
        return "done";
      }
      // A slow lookup must not delay the other objects, so it triggers another pass instead.
      const unknown = namesIn(document).filter(({ host }) => !publisher.resolver.peek(host));
      for (const { host } of unknown) void publisher.resolver.resolve(host).then(onChange);
      if (unknown.length > 0) return "waiting";
      // Of two hosts that have published the same file concurrently, one has a claim but not the object.
      const mayBeProvided = previous === null || this.#policy.isAuthoritative;
      const isProvided = async (): Promise<boolean> => {
        const host = mayBeProvided ? await this.#findProvider(wanted) : null;
        // The members take their turns to succeed an expired host, so that needs further passes.
        if (host !== null && !publisher.expiredHosts.hasExpired(host)) scope.relyOn(host, key);
        return host !== null;
      };
      if (await isProvided()) return "done";
      if (await this.#isHeld(wanted)) return "waiting";
      if (isSuccessor) await publisher.backend.remove(kind, document.id);
      try {
        await publisher.putClaimed(kind, document, claim);
      } catch (error) {
        // Another host's equal object may have arrived since the check above.
        if (errorCode(error) === "STORE_OWNER" && (await isProvided())) return "done";
        throw error;
      }
      // The audit inspects an app once its hostnames and machines are published.
      if (kind === "apps" && audit !== undefined) verified.delete(key);
      else verified.add(key);
      this.counts.published += 1;
      return "done";
    });
  }

  async #isHeld(wanted: Wanted): Promise<boolean> {
    const hold = await this.#options.holds.find(wanted);
    if (hold === null) return false;
    this.hasHeldObjects = true;
    const { unit, kind, document } = wanted;
    const key = objectKey(kind, document.id);
    if (hold.reason) this.delays.push(`${unit}: ${key} is not published, because ${hold.reason}`);
    return true;
  }

  /**
   * Returns the host that already provides an equal app or hostname, as happens when an app runs on
   * several hosts, or null. Throws if the declaration must not replace the stored object, for
   * example because a label or tag would redirect a hostname that is in use.
   */
  async #findProvider(wanted: Wanted): Promise<string | null> {
    const { publisher, policies } = this.#options;
    const { kind, document } = wanted;
    const stored = kind === "machines" ? null : await publisher.backend.get(kind, document.id);
    if (stored === null) return null;
    const owner = publisher.origins.get(objectKey(kind, document.id))?.claim?.source;
    for (const [source, policy] of Object.entries(policies))
      if (source === owner) policy.checkTakeOver?.(stored, wanted);
    const { isAuthoritative } = this.#policy;
    if (isAuthoritative && stored.nodeId === publisher.nodeId) return null;
    if (hasFieldsOf(stored, document)) {
      const isHeir = isAuthoritative && publisher.expiredHosts.isTurnToSucceed(stored.nodeId);
      return isHeir ? null : stored.nodeId;
    }
    if (isAuthoritative) return null;
    const { appId, nodeId } = stored as StoredObject<"hostnames">;
    if (appId === (document as HostnameDocument).appId) return nodeId;
    throw new Error(
      `node ${nodeId} has published it for the app ${appId}; remove it there, or use another hostname`,
    );
  }

  async remove(
    { kind, id }: Origin,
    scope: PassScope,
    retention?: HostnameRetention,
  ): Promise<void> {
    const { publisher } = this.#options;
    const key = objectKey(kind, id);
    await this.#attempt({ key, digest: "", label: `${key} was not removed` }, async () => {
      const reason = (await retention?.reasonToKeep(id)) ?? null;
      if (reason === "reserved") scope.satisfied.add(key);
      if (reason !== null) return reason === "reserved" ? "waiting" : "later";
      if (kind === "apps" && (await protectsRoutes(publisher, id))) {
        this.delays.push(
          `${key} is not removed, because it has access rules and a hostname or machine; remove` +
            " those too, or define the app without the rules to make it public",
        );
        return "waiting";
      }
      try {
        await publisher.backend.remove(kind, id);
        this.counts.removed += 1;
      } catch (error) {
        if (errorCode(error) === "HOSTNAME_SUSPENDED") {
          this.delays.push(`${key} is not removed: ${errorText(error)}`);
          return "waiting";
        }
        if (errorCode(error) !== "STORE_OWNER") throw error;
        // Another host has taken the object over.
        await publisher.forget(kind, id);
      }
      return "done";
    });
  }

  /** Removes this source's machines of a closed app. They are published again once the hold ends. */
  async withdraw(appId: string): Promise<void> {
    const { source, publisher } = this.#options;
    const { backend, nodeId, origins } = publisher;
    for (let after: string | undefined = ""; after !== undefined;) {
      const request = { appId, nodeId, after, limit: PAGE_MACHINES };
      const page: readonly StoredObject<"machines">[] = await backend.list("machines", request);
      await forEachObject(page, async ({ id }) => {
        const key = objectKey("machines", id);
        if (origins.get(key)?.claim?.source !== source) return;
        await this.#attempt({ key, digest: "", label: `${key} was not withdrawn` }, async () => {
          await backend.remove("machines", id);
          this.counts.removed += 1;
          return "done";
        });
      });
      after = page[PAGE_MACHINES - 1]?.id;
    }
  }

  async verify(wanted: Wanted): Promise<void> {
    const { kind, digest } = wanted;
    const { id } = wanted.document;
    const { publisher, audit, verified, onChange } = this.#options;
    const key = objectKey(kind, id);
    await this.#attempt({ key, digest, label: `${key} could not be read` }, async () => {
      const stored = await publisher.backend.get(kind, id);
      if (stored) await audit?.inspect(wanted, stored);
      if (stored && !publisher.expiredHosts.hasExpired(stored.nodeId)) verified.add(key);
      else await publisher.forget(kind, id).then(onChange);
      return "done";
    });
  }

  /** Runs one object's work. After a failure or "later", the same work waits for `retry`. */
  async #attempt(
    { key, digest, label, apps }: { key: string; digest: string; label: string; apps?: string[] },
    work: () => Promise<"done" | "later" | "waiting">,
  ): Promise<void> {
    const deferred = this.#deferred.get(key);
    if (deferred?.digest === digest && deferred.retriesLeft > 0) return;
    try {
      const outcome = await work();
      if (outcome === "done") this.#deferred.delete(key);
      if (outcome === "later")
        this.#deferred.set(key, { digest, problem: null, backoff: 0, retriesLeft: 1 });
    } catch (error) {
      const backoff = Math.min((deferred?.backoff ?? 0) * 2 || 1, BACKOFF_MAX);
      const problem = { text: `${label}: ${errorText(error)}`, apps };
      this.#deferred.set(key, { digest, problem, backoff, retriesLeft: backoff });
    }
  }
}

const BACKOFF_MAX = 16;
/** Number of an app's machines that one read returns. */
const PAGE_MACHINES = 500;
