/**
 * Tracks SWIM's liveness probe: a direct ping, followed by indirect pings through helpers. At most
 * one probe is in flight.
 *
 * A direct probe is a `ping` answered by an `ack`. In an indirect probe, the prober sends `pingReq`
 * to a helper, which sends `indirectPing` to the target. The target returns `indirectAck`, which
 * the helper relays as `forwardedAck`.
 *
 * Late or misdirected acks are ignored. An ack must come from the target and carry the current
 * probe number, and a forwarded ack must come through one of the chosen helpers.
 */
import { type Actor, isSameActor } from "./actor.ts";
import type { Member } from "./member-list.ts";
import type { SwimMessage } from "./packet.ts";

interface Probe {
  /**
   * The target's record when the probe began. A resulting suspicion applies to this incarnation.
   */
  readonly target: Member;
  /** Probe number, from 0 to 255. */
  readonly number: number;
  readonly helpers: Actor[];
  isAcked: boolean;
}

/** Tracks the probe in flight and allocates probe numbers. */
export class Prober {
  #probe: Probe | null = null;
  #lastNumber = 0;

  /** Starts a probe of `target`, replacing any probe in flight, and returns its number. */
  begin(target: Member): number {
    this.#probe = { target, number: this.nextNumber(), helpers: [], isAcked: false };
    return this.#probe.number;
  }

  /** Allocates a probe number, so that acks for different pings can be distinguished. */
  nextNumber(): number {
    this.#lastNumber = (this.#lastNumber + 1) % 256;
    return this.#lastNumber;
  }

  /**
   * Ends the current probe, if any. Returns its target if it was not acknowledged, otherwise null.
   */
  end(): Member | null {
    const probe = this.#probe;
    this.#probe = null;
    return probe === null || probe.isAcked ? null : probe.target;
  }

  /**
   * The target and number of the current probe, or null if there is none or it has been
   * acknowledged.
   */
  get unanswered(): { readonly actor: Actor; readonly number: number } | null {
    const probe = this.#probe;
    return probe === null || probe.isAcked
      ? null
      : { actor: probe.target.actor, number: probe.number };
  }

  /** Records that `helper` was asked to probe on our behalf. */
  noteHelper(helper: Actor): void {
    this.#probe?.helpers.push(helper);
  }

  /** Processes an ack. Returns true if it is the first valid ack of the current probe. */
  receiveAck(source: Actor, number: number): boolean {
    const probe = this.#probe;
    if (probe === null || probe.isAcked || probe.number !== number) return false;
    probe.isAcked = isSameActor(source, probe.target.actor);
    return probe.isAcked;
  }

  /**
   * Processes an ack from `subject` that `helper` forwarded. Returns true if it is the first valid
   * ack of the current probe.
   */
  receiveForwardedAck(helper: Actor, ack: { subject: Actor; number: number }): boolean {
    const isHelper = this.#probe?.helpers.some((asked) => isSameActor(asked, helper));
    return isHelper === true && this.receiveAck(ack.subject, ack.number);
  }
}

/** A message of an indirect probe that makes its receiver send the next one. */
export type RelayedMessage = Extract<
  SwimMessage,
  { kind: "pingReq" | "indirectPing" | "indirectAck" }
>;

/**
 * Returns the next message of an indirect probe and its target, given the message just received
 * from `source`.
 */
export function nextLeg(
  source: Actor,
  message: RelayedMessage,
): { readonly target: Actor; readonly message: SwimMessage } {
  const { subject, probe } = message;
  switch (message.kind) {
    case "pingReq":
      return { target: subject, message: { kind: "indirectPing", subject: source, probe } };
    case "indirectPing":
      return { target: source, message: { kind: "indirectAck", subject, probe } };
    case "indirectAck":
      return { target: subject, message: { kind: "forwardedAck", subject: source, probe } };
  }
}
