/** A per-thread pool of shared HTTP/2 connections to machines. */
import type { Upstream } from "../upstream/types.ts";
import type { UpstreamConnection } from "../upstream/upstream-connection.ts";
import type { UpstreamLink } from "../upstream/upstream-link.ts";
import type { SharedLinks } from "../upstream/upstream-pool.ts";
import { MachineSession, type MachineShare } from "./machine-session.ts";

export class MachineSessions implements SharedLinks {
  readonly #shareFor: (upstream: Upstream) => MachineShare;
  readonly #byKey = new Map<string, MachineSession[]>();

  constructor(shareFor: (upstream: Upstream) => MachineShare) {
    this.#shareFor = shareFor;
  }

  has(key: string): boolean {
    return this.#find(key) !== undefined;
  }

  take(key: string): UpstreamLink | null {
    const session = this.#find(key);
    return session?.isConnected === true ? session.open() : null;
  }

  join(key: string): UpstreamLink | null {
    const sessions = this.#byKey.get(key) ?? [];
    return sessions.find(({ hasRoom, isConnected }) => hasRoom && !isConnected)?.open() ?? null;
  }

  add(connection: UpstreamConnection): UpstreamLink {
    const key = connection.poolKey;
    const sessions = this.#byKey.get(key) ?? [];
    const known = sessions.findLast(({ capacity }) => capacity > 0);
    const session = new MachineSession({
      share: this.#shareFor(connection.upstream),
      connection,
      expectedStreamsMax: known?.capacity,
      onClosed: (closed) => this.#remove(key, closed),
    });
    this.#byKey.set(key, [...sessions, session]);
    return session.open();
  }

  dropGone(isGone: (upstream: Upstream) => boolean): number {
    return this.#closeWhere((session) => session.isIdle && isGone(session.upstream));
  }

  expire(nowMs: number, idleMs: number): number {
    for (const sessions of this.#byKey.values()) {
      for (const session of sessions) session.tick(nowMs);
    }
    return this.#closeWhere((session) => session.isIdle && nowMs - session.idleSinceMs >= idleMs);
  }

  clear(): void {
    this.#closeWhere(({ isIdle }) => isIdle);
  }

  closeIdle(key: string): boolean {
    const session = this.#byKey.get(key)?.find(({ isIdle }) => isIdle);
    session?.close();
    return session !== undefined;
  }

  retire(key: string): void {
    for (const session of this.#byKey.get(key) ?? []) session.retire();
  }

  /**
   * Returns the oldest connection with spare capacity, so that newer ones go idle when load drops.
   */
  #find(key: string): MachineSession | undefined {
    return this.#byKey.get(key)?.find(({ hasRoom }) => hasRoom);
  }

  #remove(key: string, session: MachineSession): void {
    const left = (this.#byKey.get(key) ?? []).filter((other) => other !== session);
    if (left.length === 0) this.#byKey.delete(key);
    else this.#byKey.set(key, left);
  }

  #closeWhere(isChosen: (session: MachineSession) => boolean): number {
    const chosen = [...this.#byKey.values()].flat().filter(isChosen);
    for (const session of chosen) session.close();
    return chosen.length;
  }
}
