/**
 * Releases sticky sessions from a machine on which all sessions fail.
 *
 * One visitor can cause such a run of failures while the other sessions are quiet. A request therefore leaves
 * its machine only if the same client has already failed there on the same endpoint. Requests without a
 * session do not end the run, because a monitor may succeed on a machine that cannot serve any visitor.
 */
import { clientOf } from "#base/net/ip-address.ts";
import { HEALTH, type HealthCells, SESSIONS, TIME } from "../table/cells/health-cells.ts";
import { hashText } from "../table/memory/texts.ts";
import type { TableReader } from "../table/table-reader.ts";
import type { AttemptFacts } from "./attempt-facts.ts";
import { STALE_MS } from "./response-estimate.ts";

/** Identifies a session's request. A cookie cannot, because all sessions of a machine have the same one. */
export type SessionRequest = Readonly<Pick<AttemptFacts, "visitorAddress" | "endpoint">>;

export class FailingSessions {
  readonly #table: TableReader;
  readonly #health: HealthCells;

  constructor(table: TableReader) {
    this.#table = table;
    this.#health = table.health;
  }

  recordSuccess(at: number): void {
    const { words } = this.#health;
    words[at + SESSIONS.failures] = 0;
    words[at + SESSIONS.clients] = 0;
    words[at + SESSIONS.isBroken] = 0;
  }

  /** Returns whether the machine is broken for at least `failuresMin` different clients. */
  recordFailure(at: number, request: SessionRequest, failuresMin: number, nowMs: number): boolean {
    const { health, served } = this.#table;
    const { words } = health;
    const failures = (words[at + SESSIONS.failures] as number) + 1;
    if (failures === 1) health.setTime(at, TIME.sessionsFailingSince, nowMs);
    const sinceMs = health.time(at, TIME.sessionsFailingSince);
    const client = this.#hashClient(at, request);
    const isNewClient = !served.hasFailed(client, ANY_ENDPOINT, sinceMs);
    const clients = (words[at + SESSIONS.clients] as number) + Number(isNewClient);
    served.recordFailure(client, ANY_ENDPOINT, nowMs);
    served.recordFailure(client, request.endpoint, nowMs);
    const isLasting = nowMs - sinceMs >= RUN_MS || health.time(at, TIME.responded) === 0;
    const isBroken = failures >= failuresMin && isLasting;
    words[at + SESSIONS.failures] = Math.min(failures, failuresMin);
    words[at + SESSIONS.clients] = Math.min(clients, failuresMin);
    words[at + SESSIONS.isBroken] = Number(isBroken);
    words[at + SESSIONS.failedSecond] = nowMs / 1_000;
    return isBroken && clients >= failuresMin;
  }

  /** Returns whether the request should leave the machine whose record is at offset `at`. */
  isReleased(at: number, request: Partial<SessionRequest>, nowMs: number): boolean {
    if (this.#health.words[at + SESSIONS.isBroken] === 0) return false;
    const client = this.#hashClient(at, request);
    return this.#table.served.hasFailed(client, request.endpoint ?? 0, nowMs - STALE_MS);
  }

  /** Returns whether the machine has just failed too, so that a session would lose its state there in vain. */
  isFailing(at: number, nowMs: number): boolean {
    const health = this.#health;
    const { words } = health;
    const failedMs = 1_000 * (words[at + SESSIONS.failedSecond] as number);
    if (words[at + SESSIONS.failures] !== 0 && nowMs - failedMs < STALE_MS) return true;
    const isRecent = nowMs - health.time(at, TIME.reported) < STALE_MS;
    return isRecent && words[at + HEALTH.consecutiveFailures] !== 0;
  }

  #hashClient(at: number, { visitorAddress = "" }: Partial<SessionRequest>): number {
    return hashText(`${at} ${clientOf(visitorAddress)}`, ...this.#table.memory.salt);
  }
}

/** Minimum duration of a run of failures. A session that moves loses its state, so it waits out short faults. */
const RUN_MS = 10_000;
/** Differs from every result of `endpointOf`. */
const ANY_ENDPOINT = -1;
