/**
 * Compares this host's clock with one member's at a time, by direct message. The timestamps of changes cannot
 * reveal a clock that is behind, because a change can be old. Earlier releases ignore these JSON messages:
 *
 *     request:  {"sentMs"}                     the sender's monotonic time
 *     response: {"sentMs", "wallMs", "node"}
 */
import { setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { ActorId, DirectMessages } from "../../../../replica/types.ts";

interface ClockWatchOptions {
  readonly node: string;
  readonly direct: DirectMessages;
  readonly log: Logger;
  readonly wallMs?: () => number;
}

export class ClockWatch {
  readonly stop: () => void;
  readonly #options: ClockWatchOptions;
  /** The member whose clock differs. It is probed until the clocks agree or it leaves. */
  #skewed: ActorId | null = null;

  constructor(options: ClockWatchOptions) {
    this.#options = options;
    this.stop = options.direct.listen(TOPIC, (sender, payload) => this.#receive(sender, payload));
  }

  probe(): void {
    const members = this.#options.direct.members();
    if (this.#skewed !== null && !members.includes(this.#skewed)) this.#report(null, null);
    const target = this.#skewed ?? members[Math.floor(Math.random() * members.length)];
    if (target !== undefined) this.#send(target, { sentMs: performance.now() });
  }

  #receive(sender: ActorId, payload: Uint8Array): void {
    const { sentMs, wallMs, node } = parseObject(Buffer.from(payload).toString()) ?? {};
    if (typeof sentMs !== "number") return;
    const ownMs = this.#options.wallMs?.() ?? Date.now();
    if (wallMs === undefined)
      return this.#send(sender, { sentMs, wallMs: ownMs, node: this.#options.node });
    if (typeof wallMs !== "number" || typeof node !== "string") return;
    const skewMs = Math.abs(ownMs - wallMs);
    // The member has read its clock at some point of the round trip.
    if (skewMs - (performance.now() - sentMs) <= SKEW_MAX_MS) return this.#report(null, null);
    const direction = ownMs > wallMs ? "ahead of" : "behind";
    this.#report(
      sender,
      `this host's clock is ${Math.round(skewMs / 1_000)} s ${direction} the clock of ${node}, so new certificates and tokens may be rejected`,
    );
  }

  #report(member: ActorId | null, text: string | null): void {
    this.#skewed = member;
    setCondition(this.#options.log, "clock-skew", text);
  }

  #send(target: ActorId, message: object): void {
    this.#options.direct.send(target, TOPIC, Buffer.from(JSON.stringify(message)));
  }
}

const TOPIC = "clock";
/** A synchronized clock is never this far off. */
const SKEW_MAX_MS = 30_000;
