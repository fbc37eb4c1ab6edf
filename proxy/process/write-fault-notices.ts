/**
 * Lets an edge that cannot write to its database for the global (cross-region) cluster, as on a
 * full disk, notify the other edges by direct messages. Such an edge can neither mark its gateway
 * (the listener for other regions) as out of date nor publish its region's apps.
 *
 * Receivers report it to their routing table as a host that is down. Its gateway then becomes the
 * last resort, and another edge of its region publishes the apps. Earlier versions ignore the
 * messages.
 */
import type { ActorId, DirectMessages } from "#replica/types.ts";

/**
 * Sends and receives notices that an edge cannot write to its database. Runs on the global
 * replica's thread.
 */
export class WriteFaultNotices {
  readonly #onHost: (actorId: ActorId, isDown: boolean) => void;
  /** Members whose notice of a write fault is in effect, each with the timer that expires it. */
  readonly #faulty = new Map<ActorId, NodeJS.Timeout>();
  #direct: DirectMessages | null = null;
  #sending: NodeJS.Timeout | undefined;

  /** `onHost` receives SWIM's state of each member, overridden by the member's notices. */
  constructor(onHost: (actorId: ActorId, isDown: boolean) => void) {
    this.#onHost = onHost;
  }

  /** Call it when the replica has started. */
  connect(direct: DirectMessages): void {
    this.#direct = direct;
    direct.listen(TOPIC, (sender) => this.#receive(sender));
  }

  /** Starts or stops sending notices. */
  setFaulty(isFaulty: boolean): void {
    clearInterval(this.#sending);
    if (!isFaulty) return;
    this.#send();
    this.#sending = setInterval(() => this.#send(), PERIOD_MS).unref();
  }

  /** Handles a change of a member's state in SWIM. */
  hostChanged(actorId: ActorId, isDown: boolean): void {
    if (isDown) {
      // The expiry would report the member as up.
      clearTimeout(this.#faulty.get(actorId));
      this.#faulty.delete(actorId);
    }
    this.#onHost(actorId, isDown || this.#faulty.has(actorId));
  }

  #send(): void {
    const direct = this.#direct;
    if (direct === null) return;
    for (const member of direct.members()) direct.send(member, TOPIC, NO_PAYLOAD);
  }

  /** Direct messages are delivered from live members only. */
  #receive(sender: ActorId): void {
    const timer = this.#faulty.get(sender);
    if (timer !== undefined) return void timer.refresh();
    const expire = (): void => {
      this.#faulty.delete(sender);
      this.#onHost(sender, false);
    };
    this.#faulty.set(sender, setTimeout(expire, EXPIRY_MS).unref());
    this.#onHost(sender, true);
  }
}

const TOPIC = "write-fault";
const NO_PAYLOAD = new Uint8Array(0);
const PERIOD_MS = 2_000;
/** Survives the loss of three notices in a row, and lasts until the sender has published its state again. */
const EXPIRY_MS = 9_000;
