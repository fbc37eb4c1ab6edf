/**
 * State of one sync client session with one server (a replica from which missing transactions, or
 * "versions", are fetched): its phase, and which requested versions are still outstanding.
 *
 * The protocol does not mark the end of a response. A version counts as received when it arrives
 * complete, as Empty (overwritten), or as the chunk that contains its last change. A version that
 * the server does not have stays outstanding until it is written off.
 *
 * A session moves from `opening` to `greeting` when its stream opens, to `asking` once the server's
 * state and clock have arrived, and to `finishing` when nothing is left to request. It can end in
 * any phase on an error, a timeout, a rejection or the server's FIN.
 */
import type { ActorId, Changeset, VersionRange } from "../../types.ts";
import type { SyncState } from "../wire/types.ts";
import type { PlannedRequest } from "./needs.ts";
import type { SyncClientConfig } from "./config.ts";
import type { SyncPeer } from "./peer-choice.ts";
import { RangeSet } from "#base/range-set.ts";

type SessionPhase = "opening" | "greeting" | "asking" | "finishing";

export class ClientSession {
  readonly sessionId: number;
  readonly peer: SyncPeer;
  readonly startedMs: number;
  phase: SessionPhase = "opening";
  /**
   * Start of the current idle period. A phase change, a received message or a local pause resets
   * it.
   */
  lastActivityMs: number;
  serverState: SyncState | null = null;
  hasClock = false;
  readonly #requested = new Map<ActorId, RangeSet>();
  readonly #open = new Map<ActorId, RangeSet>();
  #openVersions = 0;
  /** For each partially requested version, the last seq requested. Keyed by actor and version. */
  readonly #lastSeqRequested = new Map<string, number>();

  constructor(options: { sessionId: number; peer: SyncPeer; nowMs: number }) {
    this.sessionId = options.sessionId;
    this.peer = options.peer;
    this.startedMs = options.nowMs;
    this.lastActivityMs = options.nowMs;
  }

  /** Number of versions that were requested and have not been received. */
  get openVersions(): number {
    return this.#openVersions;
  }

  /** Returns the monotonic time at which the session's idle timeout or maximum age is reached. */
  deadlineMs(config: SyncClientConfig): number {
    const silenceMs = {
      opening: config.openTimeoutMs,
      greeting: config.handshakeTimeoutMs,
      asking: this.#openVersions > 0 ? config.quietMs : Number.POSITIVE_INFINITY,
      finishing: config.stallMs,
    }[this.phase];
    return Math.min(this.lastActivityMs + silenceMs, this.startedMs + config.sessionMaxMs);
  }

  /** Returns an actor's versions that this session has requested. */
  requestedOf(actorId: ActorId): readonly VersionRange[] {
    return this.#requested.get(actorId)?.ranges ?? [];
  }

  recordRequest(request: PlannedRequest): void {
    const asked = rangesOf(this.#requested, request.actorId);
    const open = rangesOf(this.#open, request.actorId);
    for (const versions of request.versions) {
      asked.insert(versions);
      open.insert(versions);
      this.#openVersions += width(versions);
    }
    for (const need of request.needs) {
      if (need.kind !== "partial") continue;
      const key = `${request.actorId} ${need.version}`;
      this.#lastSeqRequested.set(key, need.seqs.at(-1)?.end ?? 0);
    }
  }

  /**
   * Processes a response. Returns the parts of it that were requested, and the number of versions
   * that it completes. Unrequested versions in a range reported as overwritten (Empty) are ignored,
   * so that we do not skip them. Corrosion sends those when a requested range extends past its
   * highest known version.
   */
  handleResponse(changeset: Changeset): { taken: Changeset[]; closed: number } {
    const asked = this.#requested.get(changeset.actorId);
    if (asked === undefined) return { taken: [], closed: 0 };
    if (changeset.kind === "empty") {
      const ranges = asked.within(changeset.versions);
      const taken = ranges.map((versions): Changeset => ({ ...changeset, versions }));
      return { taken, closed: this.#close(changeset.actorId, ranges) };
    }
    const { version, seqs, lastSeq } = changeset;
    if (!asked.contains(version)) return { taken: [], closed: 0 };
    const lastRequested = this.#lastSeqRequested.get(`${changeset.actorId} ${version}`) ?? lastSeq;
    const isLast = seqs.end >= Math.min(lastSeq, lastRequested);
    const versions = { start: version, end: version };
    const closed = isLast ? this.#close(changeset.actorId, [versions]) : 0;
    return { taken: [changeset], closed };
  }

  /** Removes and returns all outstanding versions. */
  writeOff(): { actorId: ActorId; versions: readonly VersionRange[] }[] {
    const open = [...this.#open].map(([actorId, set]) => ({ actorId, versions: set.ranges }));
    this.#open.clear();
    this.#openVersions = 0;
    return open;
  }

  #close(actorId: ActorId, ranges: readonly VersionRange[]): number {
    const open = rangesOf(this.#open, actorId);
    let closed = 0;
    for (const range of ranges) {
      for (const part of open.within(range)) closed += width(part);
      open.remove(range);
    }
    this.#openVersions -= closed;
    return closed;
  }
}

function rangesOf(sets: Map<ActorId, RangeSet>, actorId: ActorId): RangeSet {
  const known = sets.get(actorId);
  if (known !== undefined) return known;
  const made = new RangeSet();
  sets.set(actorId, made);
  return made;
}

function width(versions: VersionRange): number {
  return versions.end - versions.start + 1;
}
