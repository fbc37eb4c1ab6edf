/**
 * Records which members support tombstone collection, as learned from their sync handshakes.
 * Corrosion nodes do not. They cannot detect that they have missed a collected delete.
 */
import type { ActorId, Address } from "../../types.ts";
import type { Swim } from "../swim/swim.ts";
import { isPeerOf } from "../swim/actor.ts";
import type { CollectionStamp } from "./messages.ts";

export type Membership = Pick<Swim, "self" | "peers" | "records" | "memberById">;

/**
 * A member that keeps collection from starting. The reasons `unreached` and `unresolved` describe this
 * replica's bootstrap entries, which have no ID, and `joining` describes a member that has such entries.
 */
export interface Blocker {
  readonly actorId: ActorId;
  readonly address: Address;
  readonly reason: "unsupported" | "off" | "unconfirmed" | "unreached" | "unresolved" | "joining";
}

interface Handshake {
  /** Identifies the member's run, because a restart may be an upgrade. */
  readonly ts: bigint;
  /** Null if the member lacks support. */
  readonly mode: CollectionStamp["mode"] | null;
  readonly hasStarted: boolean;
  readonly isJoining: boolean;
  readonly answersAudits: boolean;
  readonly isLacking: boolean;
  /** Whether the member was already one before it started collection. */
  readonly wasMemberBefore: boolean;
}

export class PeerSupport {
  readonly #swim: Membership;
  /** The last handshake of each member. */
  readonly #known = new Map<ActorId, Handshake>();

  constructor(swim: Membership) {
    this.#swim = swim;
  }

  /** Records a handshake. Returns whether it is the first that shows this member to lack support. */
  record(actorId: ActorId, stamp: CollectionStamp | undefined): boolean {
    const member = this.#swim.memberById(actorId);
    if (member === undefined) return false;
    const isNew = stamp === undefined && !this.isUnsupported(actorId);
    if (!this.#known.has(actorId) && this.#known.size > 2 * this.#swim.peers.length) this.#prune();
    const hasStarted = (stamp?.epoch ?? 0) > 0;
    const wasMemberBefore = !hasStarted || this.#known.get(actorId)?.wasMemberBefore === true;
    const mode = stamp?.mode ?? null;
    const flags = {
      isJoining: stamp?.isJoining === true,
      answersAudits: stamp !== undefined && stamp.incomplete !== "lacking",
      isLacking: stamp?.incomplete === "lacking",
    };
    this.#known.set(actorId, { ts: member.actor.ts, mode, hasStarted, wasMemberBefore, ...flags });
    return isNew;
  }

  /** Whether the current run of a member is known to lack support. */
  isUnsupported(actorId: ActorId): boolean {
    const known = this.#known.get(actorId);
    return known?.mode === null && known.ts === this.#swim.memberById(actorId)?.actor.ts;
  }

  /**
   * Returns the members that keep collection from starting. A member that is down does so only if it
   * is known to, and only until the membership forgets it.
   */
  blockers(): Blocker[] {
    const blockers: Blocker[] = [];
    const active = this.#swim.peers.map(({ actor }) => actor.id);
    for (const actorId of new Set([...active, ...this.#known.keys()])) {
      const member = this.#swim.memberById(actorId);
      if (member === undefined || !isPeerOf(this.#swim.self, member.actor)) continue;
      const known = this.#known.get(actorId);
      const { addr: address, ts } = member.actor;
      if (known === undefined || (known.ts !== ts && member.state !== "down")) {
        blockers.push({ actorId, address, reason: "unconfirmed" });
      } else if (known.mode === null || known.mode === "off") {
        blockers.push({ actorId, address, reason: known.mode ?? "unsupported" });
      }
    }
    return blockers;
  }

  /** Returns the active members that support collection, unless they lack data. */
  auditors(): ActorId[] {
    const members = this.#swim.peers.map(({ actor }) => actor.id);
    return members.filter((actorId) => this.#known.get(actorId)?.answersAudits === true);
  }

  /** Returns the active members that had not reached all of their bootstrap peers at the last handshake. */
  joining(): Blocker[] {
    return this.#swim.peers
      .filter(({ actor }) => this.#known.get(actor.id)?.isJoining === true)
      .map(({ actor }) => ({ actorId: actor.id, address: actor.addr, reason: "joining" }));
  }

  /** Whether a member was fetching the cluster's data at its last handshake. */
  isLacking(actorId: ActorId): boolean {
    return this.#known.get(actorId)?.isLacking === true;
  }

  /**
   * Whether this replica must not follow a member that has started collection. A member that started it
   * within this cluster did so on the operator's request, so blockers that are down do not count.
   */
  blocksFollowing(starter: ActorId): boolean {
    const isInsider = this.#known.get(starter)?.wasMemberBefore === true;
    return this.blockers().some(({ actorId, reason }) => {
      const isDown = this.#swim.memberById(actorId)?.state === "down";
      return reason !== "unconfirmed" && !(isInsider && isDown);
    });
  }

  /** Whether at most half of the known active members, counting this replica, have started. */
  isMostlyOff(): boolean {
    const known = this.#swim.peers.flatMap(({ actor }) => this.#known.get(actor.id) ?? []);
    return 2 * known.filter(({ hasStarted }) => hasStarted).length <= known.length + 1;
  }

  #prune(): void {
    for (const actorId of this.#known.keys()) {
      if (this.#swim.memberById(actorId) === undefined) this.#known.delete(actorId);
    }
  }
}
