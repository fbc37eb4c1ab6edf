/** Sends other members a question or a revocation about cluster tokens, and collects their confirmations. */
import { randomUUID } from "node:crypto";
import { z } from "zod";
import type { Logger } from "#base/logger.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { evenPauses, RequestChannel } from "../../../request-channel.ts";
import { jsonTopic } from "../../../request-topic.ts";
import type { Member } from "../../../member-api.ts";
import { TOKEN_ID } from "./token-rows.ts";

/** The members that have not confirmed a change, by name. */
export interface Confirmations {
  /** Members that are up. */
  readonly unconfirmed: readonly string[];
  /** Members that are down or cut off. They receive the change with their next sync. */
  readonly offline: readonly string[];
}

/** A member responds only if the statement holds for it. */
export type Poll = Omit<z.infer<typeof requestSchema>, "id">;

interface TokenPollOptions {
  readonly direct: DirectMessages;
  readonly listOthers: () => Promise<readonly Pick<Member, "name" | "actorId" | "isUp">[]>;
  readonly serve: (poll: Poll, sender: ActorId) => Promise<boolean>;
  readonly log: Logger;
}

export class TokenPoll {
  readonly #options: TokenPollOptions;
  readonly #channel: RequestChannel<z.infer<typeof requestSchema>, z.infer<typeof responseSchema>>;

  constructor(options: TokenPollOptions) {
    const { direct, serve, log } = (this.#options = options);
    this.#channel = new RequestChannel(TOPIC, {
      direct,
      serve: async ({ id, ...poll }, sender) =>
        (await serve(poll, sender)) ? [{ id, isConfirmed: true as const }] : [],
      log,
    });
  }

  /** Waits until every live member has confirmed that it accepts, or has revoked, the tokens. */
  async awaitAll(kind: "accepts" | "revoked", ids: readonly string[]): Promise<Confirmations> {
    const members = await this.#options.listOthers();
    const live = members.filter(({ isUp }) => isUp).map(({ actorId }) => actorId);
    let confirmed = live;
    for (let at = 0; at < ids.length; at += IDS_MAX) {
      const request = { id: randomUUID(), kind, values: ids.slice(at, at + IDS_MAX) };
      confirmed = [...(await this.#channel.callAll(confirmed, request, WAIT)).keys()];
    }
    const done = new Set(confirmed);
    const namesOf = (isUp: boolean): string[] =>
      members.filter((one) => one.isUp === isUp && !done.has(one.actorId)).map(({ name }) => name);
    return { unconfirmed: namesOf(true), offline: namesOf(false) };
  }

  /** Returns whether one of the members has a confirmed list of revocations, and tokens with this digest. */
  async findWitness(members: readonly ActorId[], digest: string): Promise<boolean> {
    const request = { id: randomUUID(), kind: "digest" as const, values: [digest] };
    const options = { pausesMs: evenPauses(Math.min(Math.max(members.length, 4), 16), 125) };
    return (await this.#channel.call(members, request, options)) !== undefined;
  }

  close(): void {
    this.#channel.close();
  }
}

/** More IDs would not fit a direct message. */
const IDS_MAX = 12;
const requestSchema = z.object({
  id: z.string().max(64),
  kind: z.enum(["accepts", "revoked", "digest"]),
  values: z.array(z.string().regex(TOKEN_ID)).max(IDS_MAX),
});
const responseSchema = z.object({ id: z.string(), isConfirmed: z.literal(true) });
const TOPIC = jsonTopic("tokens", requestSchema, responseSchema);
/** Five seconds in total. A member on the same network confirms within the first few attempts. */
const WAIT = { pausesMs: [20, 30, 50, 100, 100, 200, ...evenPauses(9, 500)] };
