/**
 * Compares this host's clock with one member's at a time, by direct message. The timestamps of changes cannot
 * reveal a clock that is behind, because a change can be old. The messages are JSON:
 *
 *     request:  {"sentMs"}                     the sender's monotonic time
 *     response: {"sentMs", "wallMs", "node"}
 */
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { ClockSteps } from "../../../certificates/clock-steps.ts";
import { RequestChannel } from "../../request-channel.ts";
import { jsonCodec } from "../../request-topic.ts";

interface ClockWatchOptions {
  readonly node: string;
  readonly direct: DirectMessages;
  readonly log: Logger;
  readonly wallMs?: () => number;
}

type Reading = z.infer<typeof readingSchema>;

export class ClockWatch {
  readonly #channel: RequestChannel<z.infer<typeof requestSchema>, Reading>;
  readonly #options: ClockWatchOptions;
  /** The member whose clock differs. It is probed until the clocks agree or it leaves. */
  #skewed: ActorId | null = null;
  readonly #startedAtMs = performance.now();
  readonly #steps = new ClockSteps();
  #survey = { done: Promise.resolve(), untilMs: -Infinity };

  constructor(options: ClockWatchOptions) {
    const { direct, node, wallMs = () => Date.now() } = options;
    this.#options = options;
    this.#channel = new RequestChannel(TOPIC, {
      direct,
      serve: ({ sentMs }) => [{ sentMs, wallMs: wallMs(), node }],
      onResponse: (reading, sender) => this.#compare(wallMs(), reading, sender),
    });
  }

  probe(): void {
    const members = this.#options.direct.members();
    if (this.#skewed !== null && !members.includes(this.#skewed)) this.#report(null, null);
    const target = this.#skewed ?? members[Math.floor(Math.random() * members.length)];
    if (target !== undefined) this.#channel.send(target, { sentMs: performance.now() });
  }

  /** Returns whether any member has a different time. Probes all of them, unless it has just done so. */
  async isDisputed(): Promise<boolean> {
    const startupMs = this.#startedAtMs + DISCOVERY_MS - performance.now();
    if (startupMs > 0 && this.#options.direct.members().length === 0) await sleep(startupMs);
    const sentMs = performance.now();
    // The previous responses do not apply to a clock that has been set since.
    if (this.#steps.hasStepped() || sentMs >= this.#survey.untilMs) {
      const members = this.#options.direct.members();
      if (members.length === 0) return false;
      for (const member of members) this.#channel.send(member, { sentMs });
      this.#survey = { done: sleep(RESPONSE_MS), untilMs: sentMs + SURVEY_CACHE_MS };
    }
    await this.#survey.done;
    return this.#skewed !== null;
  }

  stop(): void {
    this.#channel.close();
  }

  #compare(ownMs: number, { sentMs, wallMs, node }: Reading, sender: ActorId): void {
    const skewMs = Math.abs(ownMs - wallMs);
    // The member has read its clock at some point of the round trip.
    if (skewMs - (performance.now() - sentMs) <= SKEW_MAX_MS) {
      if (sender === this.#skewed) this.#report(null, null);
      return;
    }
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
}

const requestSchema = z.object({ sentMs: z.number() });
const readingSchema = requestSchema.extend({ wallMs: z.number(), node: z.string() });
const TOPIC = {
  name: "clock",
  request: jsonCodec(requestSchema),
  response: jsonCodec(readingSchema),
};
/** A synchronized clock is never this far off. */
const SKEW_MAX_MS = 30_000;
/** Time in which a replica that has just started finds its reachable members. */
const DISCOVERY_MS = 5_000;
/** Exceeds the round trip between any two regions. */
const RESPONSE_MS = 1_000;
/** Lets one survey cover the certificates that are checked together. */
const SURVEY_CACHE_MS = 3_000;
