/**
 * Sends ACME questions to other edges as direct messages, so that a pending challenge needs no
 * replicated row. Datagrams can be lost, so a question is repeated until it is answered.
 */
import { randomInt } from "node:crypto";
import { z } from "zod";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { evenPauses, RequestChannel } from "../../request-channel.ts";
import { jsonTopic } from "../../request-topic.ts";
import { FairSlots } from "./core/fair-slots.ts";

export type Question = z.infer<typeof questionSchema>;
type Response = z.infer<typeof responseSchema>;

interface EdgeLinkOptions {
  readonly direct: DirectMessages;
  /** Called for each message. The message is ignored unless it returns true. */
  readonly accept: (sender: ActorId) => boolean;
  /** Must not reject. */
  readonly answer: (question: Question) => string | null | Promise<string | null>;
}

export class EdgeLink {
  readonly #channel: RequestChannel<z.infer<typeof requestSchema>, Response>;
  readonly #clientSlots = new FairSlots(CLIENT_QUESTIONS_MAX);

  constructor({ direct, accept, answer }: EdgeLinkOptions) {
    this.#channel = new RequestChannel(TOPIC, {
      direct,
      accept,
      serve: async ({ id, question }) => [{ id, answer: await answer(question) }],
    });
  }

  ping(edge: ActorId): void {
    this.#channel.send(edge, { id: 0, question: { kind: "ping", hostname: "", token: "" } });
  }

  /** Returns the first answer that is not null, or null if the edges have none or do not respond. */
  async ask(edges: readonly ActorId[], question: Question): Promise<string | null> {
    if (edges.length === 0 || !questionSchema.safeParse(question).success) return null;
    // Clients can trigger the questions about challenges, so a flood for one hostname must not
    // displace those of other hostnames. The schedule limits the other kinds.
    const { kind, hostname } = question;
    const isFromClient = kind === "http-01" || kind === "tls-alpn-01";
    if (isFromClient && !this.#clientSlots.acquire(hostname)) return null;
    const request = { id: randomInt(1, 2 ** 47), question };
    const responses = await this.#channel.callAll(edges, request, { pausesMs: PAUSES_MS, isFinal });
    if (isFromClient) this.#clientSlots.release(hostname);
    return responses.values().find(isFinal)?.answer ?? null;
  }

  close(): void {
    this.#channel.close();
  }
}

function isFinal({ answer }: Response): boolean {
  return answer !== null;
}

const questionSchema = z.object({
  kind: z.enum(["ping", "is-handling", "is-public", "budget", "http-01", "tls-alpn-01"]),
  hostname: z.string().regex(/^[\w.*-]{0,255}$/),
  token: z.string().regex(/^[\w-]{0,256}$/),
  /** For `budget`, the app that needs an order. The token then identifies the request. */
  app: z.string().max(255).optional(),
});

const requestSchema = z.object({ id: z.int(), question: questionSchema });
const responseSchema = z.object({
  id: z.int(),
  answer: z
    .string()
    .regex(/^[\w.-]+$/)
    .nullable(),
});

const TOPIC = jsonTopic("acme", requestSchema, responseSchema);
const PAUSES_MS = evenPauses(5, 400);
const CLIENT_QUESTIONS_MAX = 4_096;
