/** Keeps an outbound-only host connected to one edge. A session is drained only after its successor is in use. */
import { backoffMs } from "#base/backoff.ts";
import { setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { EdgeAddress } from "../topics.ts";
import { DialledSession, type DialParts } from "./dialled-session.ts";
import { CONGESTED_SESSIONS_MAX } from "./messages.ts";

interface LinkParts extends DialParts {
  /** Called when a session has been accepted or has closed. */
  readonly onChange: () => void;
}

export class EdgeLink {
  /** All sessions that have not closed. */
  readonly sessions = new Set<DialledSession>();
  readonly edge: EdgeAddress;
  readonly #parts: LinkParts;
  readonly #log: Logger;
  #current: DialledSession | null = null;
  #next: DialledSession | null = null;
  #timer: NodeJS.Timeout | undefined;
  /** Number of attempts since a session has last been stable. */
  #attempts = 0;
  #isDialling = true;

  constructor(edge: EdgeAddress, parts: LinkParts, log: Logger) {
    this.edge = edge;
    this.#parts = parts;
    this.#log = log;
    this.#dialSoon();
  }

  /** Whether the edge still sends new connections to this relay. */
  get isNeeded(): boolean {
    return this.#current !== null && !this.#current.isSilent;
  }

  /** Tests the session, and shortens the backoff, after a sign that the network has changed. */
  recheck(): void {
    this.#attempts = 0;
    this.#current?.ping();
  }

  tick(nowMs: number): void {
    for (const session of this.sessions) session.tick(nowMs);
    const current = this.#current;
    if (current === null) return;
    if (current.isDismissed && !this.#isDialling) return this.leave();
    const ageMs = nowMs - current.acceptedAtMs;
    if (this.#needsSession()) this.#dialSoon();
    else if (ageMs > STABLE_MS) this.#attempts = 0;
    if (ageMs < OVERLAP_MS) return;
    for (const one of this.sessions) if (one !== current && one !== this.#next) one.leave();
  }

  /** Keeps the current session until the edge dismisses it. */
  stopDialling(): void {
    this.#isDialling = false;
    clearTimeout(this.#timer);
    this.#next?.destroy();
    this.#report(null);
  }

  leave(): void {
    if (this.#isDialling) this.stopDialling();
    this.#current = null;
    for (const session of this.sessions) session.leave();
  }

  #needsSession(): boolean {
    const current = this.#current;
    if (current === null || current.isDismissed || current.isSilent || current.isOutdated)
      return true;
    return current.isCongested && this.sessions.size < CONGESTED_SESSIONS_MAX;
  }

  #dialSoon(): void {
    if (!this.#isDialling || this.#next !== null || this.#timer !== undefined) return;
    // All hosts are dismissed together, and can wait longer because their sessions still work.
    const spreadMs = this.#current?.isDismissed === true ? Math.random() * MOVE_JITTER_MS : 0;
    const waitMs = spreadMs + backoffMs(this.#attempts, BACKOFF, Math.random());
    this.#timer = setTimeout(() => this.#dial(), waitMs);
  }

  #dial(): void {
    this.#timer = undefined;
    if (!this.#needsSession()) return;
    this.#attempts += 1;
    const session: DialledSession = new DialledSession(this.edge, this.#parts, () => {
      this.#current = session;
      this.#next = null;
      this.#report(null);
      this.#parts.onChange();
    });
    this.#next = session;
    this.sessions.add(session);
    void session.closed.then((reason) => this.#handleClose(session, reason));
  }

  #handleClose(session: DialledSession, reason: string): void {
    this.sessions.delete(session);
    this.#parts.onChange();
    if (session === this.#current) this.#current = null;
    if (session === this.#next) {
      this.#next = null;
      const isLasting = this.#attempts >= REPORTED_ATTEMPTS && !this.isNeeded;
      if (this.#isDialling && isLasting) this.#report(reason, session.hasStalled);
    }
    if (this.#needsSession()) this.#dialSoon();
  }

  #report(reason: string | null, hasStalled = false): void {
    const { name, address } = this.edge;
    const cause = hasStalled ? "TCP connects, but the handshake gets no response" : reason;
    const text = cause && `cannot open a session to the edge ${name} at ${address}: ${cause}`;
    setCondition(this.#log, "relay-edge-unreachable", hasStalled ? null : text, { edge: name });
    setCondition(this.#log, "relay-edge-stalled", hasStalled ? text : null, { edge: name });
  }
}

/** The maximum lets a host reach a restarted edge within the default `proxy.connect_total_timeout_ms`. */
const BACKOFF = { firstMs: 200, maxMs: 3_000 };
const MOVE_JITTER_MS = 2_000;
/** Time in which the edge receives a new session's status, and starts to use it. */
const OVERLAP_MS = 500;
const STABLE_MS = 5_000;
const REPORTED_ATTEMPTS = 3;
