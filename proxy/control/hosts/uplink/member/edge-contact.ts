/**
 * Detects within seconds that this member's writes no longer reach the edges. Membership takes much
 * longer to declare every peer down, and the member's restricted hosts must switch before that.
 *
 * The member sends one edge a direct message every second, and tries others while none responds.
 */
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { RequestChannel } from "../../../request-channel.ts";
import { pingTopic } from "../../../request-topic.ts";

export class EdgeContact {
  readonly #channel: RequestChannel<object, object>;
  #responder: ActorId | null = null;
  #silentTicks = 0;
  #next = 0;

  constructor(direct: DirectMessages) {
    this.#channel = new RequestChannel(pingTopic("edge-contact"), {
      direct,
      serve: () => [{}],
      onResponse: (_response, sender) => {
        this.#responder = sender;
        this.#silentTicks = 0;
      },
    });
  }

  get isLost(): boolean {
    return this.#silentTicks >= LOST_TICKS;
  }

  /** `edges` are the other edges, and `live` those of them that are not known to be down. */
  tick(edges: readonly ActorId[], live: readonly ActorId[]): void {
    const isResponding = this.#silentTicks === 0 && live.includes(this.#responder ?? "");
    this.#silentTicks = edges.length === 0 ? 0 : this.#silentTicks + 1;
    const others = live.slice(0, OTHERS_MAX).map(() => live[(this.#next += 1) % live.length]);
    for (const target of isResponding ? [this.#responder] : others)
      if (target) this.#channel.send(target, {});
  }

  stop(): void {
    this.#channel.close();
  }
}

const LOST_TICKS = 5;
const OTHERS_MAX = 3;
