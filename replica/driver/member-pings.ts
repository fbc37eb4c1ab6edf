/**
 * Pings single members on demand, because failure detection takes seconds to notice a dead one. These are
 * SWIM pings, so every release and Corrosion respond. A missing ack does not affect the member's status.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { setNewest } from "#base/bounded-map.ts";
import { isPeerOf, placeholderActor, type Actor } from "../core/swim/actor.ts";
import { encodePacket } from "../core/swim/codec.ts";
import type { SwimMessage, SwimPacket } from "../core/swim/packet.ts";
import type { Swim } from "../core/swim/swim.ts";
import type { ActorId, Address, Transport } from "../types.ts";

type Membership = Pick<Swim, "self" | "incarnation" | "memberById">;

interface Contact {
  receivedMs: number;
  ackedMs: number;
  address: Address;
}

export class MemberPings {
  /** Monotonic time of the last SWIM packet from any peer. */
  lastReceivedMs = -Infinity;
  readonly #swim: Membership;
  readonly #sendDatagram: Transport["sendDatagram"];
  readonly #contacts = new Map<ActorId, Contact>();

  constructor(swim: Membership, sendDatagram: Transport["sendDatagram"]) {
    this.#swim = swim;
    this.#sendDatagram = sendDatagram;
  }

  /** Returns the address at which a member has responded, or null if it is down or the ping times out. */
  async ping(id: ActorId, timeoutMs: number): Promise<Address | null> {
    const startMs = performance.now();
    // Counting steps instead of time keeps a local stall from using up the timeout.
    for (let step = 0; step * STEP_MS < timeoutMs; step += 1) {
      const member = this.#swim.memberById(id);
      if (member === undefined || member.state === "down") return null;
      if (step % RESEND_STEPS === 0) this.#send(member.actor, { kind: "ping", probe: 0 });
      await sleep(STEP_MS, undefined, { ref: false });
      const contact = this.#contacts.get(id);
      if (contact !== undefined && contact.ackedMs >= startMs) return contact.address;
    }
    return null;
  }

  /** Requests to join the cluster through any replica that is at this address. */
  announce(address: Address): void {
    this.#send(placeholderActor(address), { kind: "announce" });
  }

  /** Returns the monotonic time of the last SWIM packet from a member, or -Infinity. */
  receivedMs(id: ActorId): number {
    return this.#contacts.get(id)?.receivedMs ?? -Infinity;
  }

  received({ source, message }: SwimPacket): void {
    const { self } = this.#swim;
    if (source.id === self.id || !isPeerOf(self, source)) return;
    const receivedMs = (this.lastReceivedMs = performance.now());
    const contact = this.#contacts.get(source.id) ?? { receivedMs, ackedMs: -1, address: "" };
    contact.receivedMs = receivedMs;
    if (message.kind === "ack") {
      contact.ackedMs = receivedMs;
      contact.address = source.addr;
    }
    // The map is ordered by the time of the last packet.
    setNewest(this.#contacts, source.id, contact, CONTACTS_MAX);
  }

  #send(target: Actor, message: SwimMessage): void {
    const { self: source, incarnation: sourceIncarnation } = this.#swim;
    const packet = { source, sourceIncarnation, target, message, members: null };
    this.#sendDatagram(target.addr, encodePacket(packet));
  }
}

const STEP_MS = 25;
const RESEND_STEPS = 10;
const CONTACTS_MAX = 10_000;
