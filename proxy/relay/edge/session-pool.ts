/**
 * One thread's sessions to one host.
 *
 * The streams of a session share a congestion window, and a lost packet delays all of them. Each lane therefore
 * gets a dedicated session until `SESSIONS_MAX` are in use. One more session is kept ready, so that opening a
 * service takes one round trip, like a TCP connect.
 *
 * A host refuses connections while its supervisor replaces a crashed relay. Dials that have no other host wait
 * for the new relay. If the refusals continue, the host is probably stopped, and dials fail immediately.
 */
import { EdgeSession, type EdgeSessionOwner } from "./edge-session.ts";
import { isHostSending } from "../outbound/hub-client.ts";
import type { HubRoute } from "../outbound/hub-connection.ts";
import type { RelayRoute } from "./relay-connection.ts";
import { SENDING, type SessionShare } from "../relay-session.ts";
import { isTunnelLane, type ServiceDial } from "./service-dial.ts";

interface SessionPoolOptions {
  readonly route: RelayRoute | HubRoute;
  readonly share: SessionShare;
  /** Number of sessions to keep while the host is in use. */
  readonly sessionsMin: number;
}

export class SessionPool implements EdgeSessionOwner {
  readonly #options: SessionPoolOptions;
  /** The sessions that accept new streams. */
  readonly #sessions = new Set<EdgeSession>();
  #usedAtMs = 0;
  #lostAtMs = -Infinity;
  #dataAtMs = -Infinity;
  #hubCheckedAtMs = -Infinity;
  #isCheckingHub = false;
  #refusedAtMs = -Infinity;
  /** End of the wait for a new relay. Null if a dial has succeeded since the last refusal. */
  #relayDueAtMs: number | null = null;
  /** The dials that wait for a new relay. They retry together, so that they share their connections. */
  readonly #waiting = new Set<ServiceDial>();
  #isRetryDue = false;

  constructor(options: SessionPoolOptions) {
    this.#options = options;
  }

  open(dial: ServiceDial): void {
    this.#usedAtMs = performance.now();
    dial.events.mayBeLate = this.#mayBeLate;
    this.#choose(dial.lane).add(dial);
  }

  /** Moves the number of idle sessions towards the wanted one. Returns false if the host is no longer in use. */
  sweep(nowMs: number): boolean {
    for (const session of this.#sessions) if (session.checkUsable(nowMs)) session.sweep();
    const unused = [...this.#sessions].filter(({ load }) => load === 0);
    const isUsed = unused.length < this.#sessions.size;
    if (isUsed) this.#usedAtMs = nowMs;
    if (this.#sessions.size > this.#countWanted()) unused.at(-1)?.retire();
    else if (isUsed) this.#refill();
    return nowMs - this.#usedAtMs < IDLE_MS;
  }

  /** Closes each connection as soon as it carries nothing. */
  close(): void {
    for (const session of this.#sessions) session.retire();
  }

  dialEnded(dial: ServiceDial, code: string): void {
    if (code === "OK") this.#relayDueAtMs = null;
    else if (this.#shouldAwaitRelay(dial, code)) return this.#retryLater(dial);
    // The service has received nothing, and the relay's successor may already be listening.
    if (code === "RELAY_CLOSED" && dial.redialsLeft > 0) {
      dial.redialsLeft -= 1;
      return this.open(dial);
    }
    dial.report(code);
    if (code === "OK") this.#refill();
    else dial.events.onFailure(code);
  }

  connectRefused(): void {
    const nowMs = performance.now();
    if (this.#relayDueAtMs === null || nowMs - this.#refusedAtMs > RESTART_MS)
      this.#relayDueAtMs = nowMs + RESTART_MS;
    this.#refusedAtMs = nowMs;
  }

  dataReceived(): void {
    this.#dataAtMs = performance.now();
  }

  sessionRetired(session: EdgeSession, isLost: boolean): void {
    this.#sessions.delete(session);
    if (!isLost) return;
    this.#lostAtMs = performance.now();
    // A reboot, or a NAT that has forgotten one connection, has probably broken the idle ones too.
    if (!session.isReady) return;
    for (const other of this.#sessions) if (other.load === 0) other.retire();
  }

  /** A starting relay also closes connections, while it checks that its port is free. */
  #shouldAwaitRelay({ events }: ServiceDial, code: string): boolean {
    if (code !== "RELAY_UNREACHABLE" && code !== "RELAY_CLOSED") return false;
    return performance.now() < (this.#relayDueAtMs ?? -Infinity) && !events.claimAlternative();
  }

  #retryLater(dial: ServiceDial): void {
    this.#waiting.add(dial);
    dial.events.cancel = () => void this.#waiting.delete(dial);
    if (this.#isRetryDue) return;
    this.#isRetryDue = true;
    setTimeout(() => {
      this.#isRetryDue = false;
      const dials = [...this.#waiting];
      this.#waiting.clear();
      for (const one of dials) this.open(one);
    }, RETRY_MS).unref();
  }

  /** Only the hub sees the data of other threads. Until it has replied, the host is assumed to be sending. */
  readonly #mayBeLate = (): boolean => {
    const { route } = this.#options;
    const nowMs = performance.now();
    const isSending = nowMs - this.#dataAtMs < SENDING.gapMs;
    if (isSending) return true;
    if ("relay" in route) return nowMs - this.#refusedAtMs < RESTART_MS;
    if (route.isEdgeStarting()) return true;
    if (nowMs - this.#hubCheckedAtMs < HUB_CHECK_MS) return false;
    if (!this.#isCheckingHub) void this.#checkHub(route);
    return true;
  };

  async #checkHub({ stateFolder, name }: HubRoute): Promise<void> {
    this.#isCheckingHub = true;
    if (await isHostSending(stateFolder, name)) this.dataReceived();
    else this.#hubCheckedAtMs = performance.now();
    this.#isCheckingHub = false;
  }

  /**
   * Returns the session for a new stream, which is the first of these that exists:
   *
   * 1. The least loaded session that carries only this lane, so that the lane delays no other. It is skipped
   *    during a burst, if an idle session is ready and half of the sessions remain for other lanes.
   * 2. An idle session, preferably one that has finished its handshake.
   * 3. A new session, while there are fewer than `SESSIONS_MAX`.
   * 4. A session that other lanes use too.
   */
  #choose(lane: string): EdgeSession {
    let own: EdgeSession | undefined;
    let unused: EdgeSession | undefined;
    let usedCount = 0;
    for (const session of this.#sessions) {
      if (!session.checkUsable(this.#usedAtMs)) continue;
      if (session.load > 0) usedCount += 1;
      else if (unused?.isReady !== true) unused = session;
      const isOwn = session.lanes.size === 1 && session.lanes.has(lane);
      if (isOwn && session.load < (own?.load ?? Infinity)) own = session;
    }
    const maySpread = unused?.isReady === true && usedCount < SESSIONS_MAX / 2;
    if (own !== undefined && (own.load < SPREAD_STREAMS || !maySpread)) return own;
    if (unused !== undefined) return unused;
    return this.#sessions.size < SESSIONS_MAX ? this.#connect() : this.#chooseShared(lane);
  }

  /** Keeps a lane on one session, so that its downloads delay as few other lanes as possible. */
  #chooseShared(lane: string): EdgeSession {
    const costOf = ({ lanes, load, tunnels }: EdgeSession): number => {
      if (lanes.has(lane)) return 0;
      const isMixed = isTunnelLane(lane) ? tunnels < load : tunnels > 0;
      return lanes.size * (isMixed ? SESSIONS_MAX : 1);
    };
    return this.#sessions.values().reduce((best, one) => (costOf(one) < costOf(best) ? one : best));
  }

  /** Opens idle sessions, but only to a host that already has a session. */
  #refill(): void {
    if (this.#sessions.size === 0 || performance.now() - this.#lostAtMs < REFILL_PAUSE_MS) return;
    for (let left = this.#countWanted() - this.#sessions.size; left > 0; left -= 1) this.#connect();
  }

  #countWanted(): number {
    let usedCount = 0;
    for (const { load } of this.#sessions) if (load > 0) usedCount += 1;
    // A session through the hub needs no handshake, so a spare one would save nothing.
    if (!("relay" in this.#options.route)) return usedCount;
    return Math.min(SESSIONS_MAX, Math.max(this.#options.sessionsMin, usedCount + 1));
  }

  #connect(): EdgeSession {
    const session = new EdgeSession(this.#options.route, this.#options.share, this);
    this.#sessions.add(session);
    return session;
  }
}

const SESSIONS_MAX = 16;
/**
 * Number of streams from which a lane also uses an idle session. TCP's initial congestion window holds
 * about this many small responses, so a burst on one session would need further round trips.
 */
const SPREAD_STREAMS = 12;
/** Time without new idle sessions after a failure, so that a full or stopped relay gets few handshakes. */
const REFILL_PAUSE_MS = 1_000;
/** Time allowed for replacing a relay, which takes about a second on an idle host. */
const RESTART_MS = 5_000;
const RETRY_MS = 100;
const HUB_CHECK_MS = 1_000;
const IDLE_MS = 300_000;
