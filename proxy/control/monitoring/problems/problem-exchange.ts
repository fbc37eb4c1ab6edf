/**
 * Copies each host's problems to the edges of its cluster, by direct message. Problems are not
 * replicated rows, because a flapping container would then cause writes on every host.
 *
 * A host that has problems announces a digest of them after each change and at every tick. An edge
 * requests the entries that it lacks, so a lost message or a restarted edge recovers at the next tick.
 * Each message is a JSON object:
 *
 *     {"type": "announce", "digest", "count"}
 *     {"type": "request", "digest", "missing": [index, ...]}
 *     {"type": "entry", "digest", "index", "severity", "subject", "message", "app"}
 *
 * `app` is optional. The entry of a condition also has `kind`, `code` and `remedy`.
 *
 * Edges do not poll, because each command would then wait for the slowest host.
 */
import { hash } from "node:crypto";
import { PROBLEM_KINDS } from "#model/conditions/problem-kinds.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { type ActorId, DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import { type Problem, shortened } from "../../problem.ts";

interface ProblemExchangeOptions {
  readonly send: (target: ActorId, payload: Uint8Array) => void;
  /** Returns monotonic time. */
  readonly nowMs: () => number;
}

/** Maximum number of problems that a host sends. */
export const SENT_MAX = 50;
/** Interval at which the caller must call `announce`. */
export const ANNOUNCE_MS = 5_000;

interface Remote {
  readonly digest: string;
  /** Null stands for an entry that has not arrived. */
  readonly entries: (Problem | null)[];
  announcedMs: number;
}

export class ProblemExchange {
  readonly #options: ProblemExchangeOptions;
  readonly #remotes = new Map<ActorId, Remote>();
  #own: readonly Problem[] = [];
  #digest = "";
  /** Number of announcements that remain to be sent after the last problem has been resolved. */
  #clearingsLeft = 0;

  constructor(options: ProblemExchangeOptions) {
    this.#options = options;
  }

  /** Whether `announce` would send anything. */
  get shouldAnnounce(): boolean {
    return this.#own.length > 0 || this.#clearingsLeft > 0;
  }

  /** Replaces this host's problems, of which there are at most `SENT_MAX`. Returns whether they differ. */
  setOwn(problems: readonly Problem[]): boolean {
    const digest = problems.length === 0 ? "" : hash("sha1", JSON.stringify(problems), "base64url");
    if (digest === this.#digest) return false;
    this.#own = problems;
    this.#digest = digest;
    this.#clearingsLeft = CLEARINGS;
    return true;
  }

  announce(edges: readonly ActorId[]): void {
    if (!this.shouldAnnounce) return;
    if (this.#own.length === 0) this.#clearingsLeft -= 1;
    const payload = encode({ type: "announce", digest: this.#digest, count: this.#own.length });
    for (const edge of edges) this.#options.send(edge, payload);
  }

  /** Returns the problems of the other hosts, and forgets the hosts that have stopped announcing. */
  remoteProblems(): Problem[] {
    this.#expire();
    return [...this.#remotes.values()].flatMap(({ entries }) =>
      entries.filter((one) => one !== null),
    );
  }

  /** Handles a direct message. Ignores one that is malformed or of an unknown type. */
  receive(sender: ActorId, payload: Uint8Array): void {
    const fields = parseObject(Buffer.from(payload).toString()) ?? {};
    const { type, digest, count, missing, index, severity, subject, message } = fields;
    if (typeof digest !== "string") return;
    if (type === "announce" && isCount(count)) this.#receiveAnnouncement(sender, digest, count);
    if (type === "request" && Array.isArray(missing) && digest === this.#digest)
      this.#sendEntries(sender, missing);
    if (type !== "entry" || typeof subject !== "string" || typeof message !== "string") return;
    const remote = this.#remotes.get(sender);
    if (remote?.digest !== digest || !isCount(index) || index >= remote.entries.length) return;
    const known = severity === "warning" ? "warning" : "critical";
    const [app, code, remedy] = [fields["app"], fields["code"], fields["remedy"]].map((value) =>
      typeof value === "string" ? value : undefined,
    );
    const kind = PROBLEM_KINDS.find((one) => one === fields["kind"]) ?? "source";
    remote.entries[index] = { kind, severity: known, subject, message, app, code, remedy };
  }

  #receiveAnnouncement(sender: ActorId, digest: string, count: number): void {
    let remote = this.#remotes.get(sender);
    if (remote?.digest !== digest) {
      this.#remotes.delete(sender);
      this.#expire();
      if (count === 0 || this.#remotes.size >= HOSTS_MAX) return;
      remote = { digest, entries: Array.from({ length: count }, () => null), announcedMs: 0 };
      this.#remotes.set(sender, remote);
    }
    remote.announcedMs = this.#options.nowMs();
    const missing = remote.entries.flatMap((entry, index) => (entry === null ? index : []));
    if (missing.length > 0)
      this.#options.send(sender, encode({ type: "request", digest, missing }));
  }

  #sendEntries(target: ActorId, indexes: readonly unknown[]): void {
    for (const [index, problem] of this.#own.entries()) {
      if (!indexes.includes(index)) continue;
      let payload: Uint8Array;
      let lengthMax = DIRECT_PAYLOAD_BYTES_MAX;
      do {
        const { severity, subject, message, app, kind, code, remedy } = shortened(
          problem,
          lengthMax,
        );
        payload = encode({
          type: "entry",
          digest: this.#digest,
          index,
          severity,
          subject,
          message,
          app,
          ...(code !== undefined && { kind, code, remedy }),
        });
        lengthMax -= SHORTENING_STEP;
      } while (payload.length > DIRECT_PAYLOAD_BYTES_MAX && lengthMax > 0);
      this.#options.send(target, payload);
    }
  }

  #expire(): void {
    const oldestMs = this.#options.nowMs() - EXPIRY_MS;
    for (const [host, { announcedMs }] of this.#remotes)
      if (announcedMs < oldestMs) this.#remotes.delete(host);
  }
}

function encode(message: object): Uint8Array {
  return Buffer.from(JSON.stringify(message));
}

function isCount(value: unknown): value is number {
  return Number.isInteger(value) && Number(value) >= 0 && Number(value) <= SENT_MAX;
}

/** A host's problems outlast three lost announcements. */
const EXPIRY_MS = 4.5 * ANNOUNCE_MS;
const CLEARINGS = 3;
/** Limits an edge's memory for the problems of other hosts to about 50 MB. */
const HOSTS_MAX = 1_024;
const SHORTENING_STEP = 64;
