/**
 * Makes the replica's objects equal to the translator's outputs, in an order that keeps every
 * request routable.
 *
 * An audit compares all stored objects with the outputs. The first one runs before anything is
 * written, so a restart writes only what has changed, and removes what was deleted in the meantime.
 */
import { X509Certificate } from "node:crypto";
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import { KUBERNETES_PREFIX } from "#model/rows/kubernetes-ids.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { readDeclaration } from "../declaration.ts";
import { DECLARED_KINDS, type Declaration, type DeclaredKind } from "../source-update.ts";
import { type Output, outputKey } from "./core/model.ts";
import { fingerprintOf, type ObjectStore } from "./object-store.ts";
import { certificateOf } from "./translator-settings.ts";

interface ObjectWriterOptions {
  readonly store: Omit<ObjectStore, "runsElsewhere" | "awaitRouted">;
  /** Receives the reason why an object could not be written, and null when that no longer applies. */
  readonly onFailure: (key: string, message: string | null) => void;
}

/** Work of an earlier phase always comes first, even if it was added later. */
const PHASES = [
  "put service app",
  "put machine",
  "remove endpoint",
  "put certificate",
  "put host app",
  // A new wildcard must not receive the requests for a new exact name, even briefly.
  "put hostname",
  "put wildcard",
  "remove hostname",
  "remove machine",
  "remove app",
  "remove certificate",
  "take over",
] as const;
type Phase = (typeof PHASES)[number];

type Subject = Pick<Output, "kind" | "id">;

interface Wanted extends Output {
  /** Computed on first use, because validating thousands of objects would delay urgent writes. */
  declared?: Declaration & { readonly fingerprint: string };
  /** Computed with `declared`. See `CheckedApp`. */
  unusableRules?: readonly string[];
  /** The certificate is not a recent change, so it does not replace one that was issued later. */
  isEstablished?: boolean;
}

export class ObjectWriter {
  readonly #options: ObjectWriterOptions;
  readonly #wanted = new Map<string, Wanted>();
  readonly #queues = new Map(PHASES.map((phase) => [phase, new Map<string, Subject>()]));
  readonly #failed = new Map<
    string,
    { subject: Subject; phase: Phase; count: number; dueMs: number }
  >();
  /** The fingerprints of the stored apps by `outputKey`. */
  readonly #storedApps = new Map<string, string>();
  /** The audit in progress, or null. */
  #audit: AsyncGenerator<void> | null = null;
  #auditDueMs = 0;
  /** The time from which an audit includes the apps, hostnames and machines, and not only the certificates. */
  #objectsDueMs = 0;
  #hasAudited = false;

  constructor(options: ObjectWriterOptions) {
    this.#options = options;
  }

  get objectCount(): number {
    return this.#wanted.size;
  }

  /** Every output has been written or has failed, so statuses can report it. */
  get isSettled(): boolean {
    return (
      this.#hasAudited &&
      [...this.#queues].every(([phase, queue]) => phase === "take over" || queue.size === 0)
    );
  }

  update(changes: ReadonlyMap<string, Output | null>): void {
    for (const [key, output] of changes) {
      if (output === null) this.#wanted.delete(key);
      else this.#wanted.set(key, { ...output, isEstablished: !this.#hasAudited });
      if (this.#failed.delete(key)) this.#options.onFailure(key, null);
      this.#enqueue(output ?? subjectOf(key));
    }
  }

  /** Does a small amount of work, and returns false if there was none. Rejects if the audit cannot read. */
  async step(nowMs: number): Promise<boolean> {
    for (const { subject, phase, dueMs } of this.#failed.values())
      if (dueMs <= nowMs) this.#queues.get(phase)?.set(outputKey(subject), subject);
    const [phase, queue] = [...this.#queues].find(([, { size }]) => size > 0) ?? [];
    if (phase !== undefined && queue !== undefined && this.#hasAudited) {
      const batch = queue.entries().take(BATCH_SIZE).toArray();
      for (const [key] of batch) queue.delete(key);
      await Promise.all(batch.map(([, subject]) => this.#attempt(subject, phase, nowMs)));
      return true;
    }
    if (this.#audit === null && nowMs < this.#auditDueMs) return false;
    const audit = this.#audit ?? this.#runAudit(nowMs);
    this.#audit = null;
    if ((await audit.next()).done !== true) this.#audit = audit;
    else {
      this.#hasAudited = true;
      this.#auditDueMs = nowMs + AUDIT_PERIOD_MS;
    }
    return true;
  }

  /** Replaces the pending work for an object. A null `phase` leaves none. */
  #enqueue({ kind, id }: Subject, phase: Phase | null = this.#phaseOf({ kind, id })): void {
    const key = outputKey({ kind, id });
    for (const queue of this.#queues.values()) queue.delete(key);
    if (phase !== null) this.#queues.get(phase)?.set(key, { kind, id });
  }

  #phaseOf({ kind, id }: Subject): Phase {
    const isWanted = this.#wanted.has(outputKey({ kind, id }));
    if (kind === "machines") return isWanted ? "put machine" : "remove endpoint";
    if (kind === "certificates") return isWanted ? "put certificate" : "remove certificate";
    if (!isWanted) return kind === "apps" ? "remove app" : "remove hostname";
    if (kind === "hostnames") return id.startsWith("*") ? "put wildcard" : "put hostname";
    return isServiceApp(id) ? "put service app" : "put host app";
  }

  async *#runAudit(nowMs: number): AsyncGenerator<void> {
    if (nowMs >= this.#objectsDueMs) {
      yield* this.#auditObjects();
      this.#objectsDueMs = nowMs + this.#wanted.size * AUDIT_MS_PER_OBJECT;
    }
    await this.#auditCertificates();
  }

  /** Yields after each page. An object that changes in between is at worst written once more. */
  async *#auditObjects(): AsyncGenerator<void> {
    let rival: string | null = null;
    for (const kind of DECLARED_KINDS) {
      const unseen = new Set(
        this.#wanted
          .values()
          .filter((one) => one.kind === kind)
          .map(({ id }) => id),
      );
      for (let after: string | null = ""; after !== null; yield) {
        const { objects, next } = await this.#options.store.list(kind, after);
        for (const { id, fingerprint, otherOwner, appId = "" } of objects) {
          unseen.delete(id);
          const key = outputKey({ kind, id });
          const wanted = this.#wanted.get(key);
          if (kind === "apps") this.#storedApps.set(key, fingerprint);
          if (this.#failed.has(key)) continue;
          // The previous holder's objects were taken over or removed after the first audit.
          if (this.#hasAudited) rival ??= otherOwner;
          // The rules that are still stored may lead to a machine whose app is no longer wanted.
          const isUnused =
            kind === "machines" && !this.#wanted.has(outputKey({ kind: "apps", id: appId }));
          if (wanted === undefined && isUnused) this.#enqueue({ kind, id }, "remove machine");
          else if (wanted === undefined || fingerprintIfValid(wanted) !== fingerprint)
            this.#enqueue({ kind, id });
          else this.#enqueue({ kind, id }, otherOwner === null ? null : "take over");
        }
        after = next;
      }
      for (const id of unseen)
        if (!this.#failed.has(outputKey({ kind, id }))) this.#enqueue({ kind, id });
    }
    this.#options.onFailure(
      "rival",
      rival &&
        `node ${rival} also publishes objects whose IDs start with ${KUBERNETES_PREFIX}, and this host replaces or` +
          " removes them; if that node is in another Kubernetes cluster, give that cluster its own region",
    );
  }

  /** Never rejects, because routes must be published even if the certificates cannot be read. */
  async #auditCertificates(): Promise<void> {
    const { store, onFailure } = this.#options;
    for (const wanted of this.#wanted.values())
      if (wanted.kind === "certificates") this.#enqueue(wanted);
    try {
      for (const id of await store.listCertificates()) this.#enqueue({ kind: "certificates", id });
      onFailure("certificates", null);
    } catch (error) {
      onFailure("certificates", `unused certificates cannot be listed: ${errorText(error)}`);
    }
  }

  async #attempt(subject: Subject, phase: Phase, nowMs: number): Promise<void> {
    const { store } = this.#options;
    const key = outputKey(subject);
    const wanted = this.#wanted.get(key);
    try {
      if (wanted) await this.#put(wanted);
      else if (subject.kind === "certificates") await store.removeCertificate(subject.id);
      else await store.remove(subject.kind, subject.id);
      if (!wanted) this.#storedApps.delete(key);
      if (this.#failed.delete(key)) this.#options.onFailure(key, null);
    } catch (error) {
      if (this.#wanted.get(key) !== wanted) return;
      const count = (this.#failed.get(key)?.count ?? 0) + 1;
      const dueMs = nowMs + backoffMs(count - 1, RETRY_BACKOFF);
      this.#failed.set(key, { subject, phase, count, dueMs });
      this.#options.onFailure(
        key,
        `${key} was not ${wanted ? "published" : "removed"}: ${errorText(error)}`,
      );
    }
  }

  async #put(wanted: Wanted): Promise<void> {
    const { store } = this.#options;
    if (wanted.kind === "certificates") {
      const certificate = certificateOf(wanted.body as Record<string, string>);
      const issuedMs = new X509Certificate(certificate.chain).validFromDate.getTime();
      await store.putCertificate(
        wanted.id,
        certificate,
        wanted.isEstablished ? issuedMs : Infinity,
      );
      wanted.isEstablished = true;
      return;
    }
    const app = outputKey({ kind: "apps", id: String(wanted.body["app"]) });
    // The machines of an app whose change has failed keep serving under its previous settings.
    if (this.#failed.has(app) && (wanted.kind === "hostnames" || !this.#storedApps.has(app)))
      throw new Error("its app is not published");
    const declared = declarationOf(wanted);
    const key = outputKey(wanted);
    const { unusableRules = [] } = wanted;
    // An earlier release may have stored the same rules.
    if (unusableRules.length > 0 && this.#storedApps.get(key) !== declared.fingerprint)
      throw new Error(unusableRules.join("; "));
    await store.put(declared);
    if (wanted.kind === "apps") this.#storedApps.set(key, declared.fingerprint);
  }
}

/** Throws if the object is invalid. */
function declarationOf(wanted: Wanted): NonNullable<Wanted["declared"]> {
  if (wanted.declared !== undefined) return wanted.declared;
  const result = readDeclaration({ ...wanted, kind: wanted.kind as DeclaredKind }, APP_SETTINGS);
  if (!result.ok) throw new Error(result.error.join("; "));
  const { declaration, unusableRules } = result.value;
  // The rules of a hostname's app come from routes, whose values are literal by specification.
  wanted.unusableRules = isServiceApp(wanted.id) ? unusableRules : [];
  return (wanted.declared = {
    ...declaration,
    fingerprint: fingerprintOf(declaration.kind, declaration.document),
  });
}

function fingerprintIfValid(wanted: Wanted): string | null {
  try {
    return declarationOf(wanted).fingerprint;
  } catch {
    // The attempt to write the object reports the error.
    return null;
  }
}

function isServiceApp(id: string): boolean {
  return id.startsWith("k8s:service:");
}

function subjectOf(key: string): Subject {
  const at = key.indexOf("/");
  return { kind: key.slice(0, at) as Subject["kind"], id: key.slice(at + 1) };
}

/** Number of concurrent writes, small enough that the API's writes are not delayed. */
const BATCH_SIZE = 16;
const AUDIT_PERIOD_MS = 60_000;
/** Above 2,000 objects, this makes their audits less frequent, so that the cost for each second stays constant. */
const AUDIT_MS_PER_OBJECT = 30;
const RETRY_BACKOFF = { firstMs: 1_000, maxMs: 16_000 };
