/**
 * Sends ACME questions to other edges as direct messages, so that a pending challenge needs no
 * replicated row. Datagrams can be lost, so a question is repeated until it is answered.
 */
import { randomInt } from "node:crypto";
import { z } from "zod";
import type { ActorId, DirectMessages } from "../../../../replica/types.ts";
import { evenPauses, resendQuery } from "../../edge-queries.ts";
import { parseJson } from "./ca-connection.ts";
import { FairSlots } from "./core/fair-slots.ts";

export type Question = z.infer<typeof questionSchema>;

interface EdgeLinkOptions {
  readonly direct: DirectMessages;
  /** Called for each message. The message is ignored unless it returns true. */
  readonly accept: (sender: ActorId) => boolean;
  /** Must not reject. */
  readonly answer: (question: Question) => string | null | Promise<string | null>;
}

export class EdgeLink {
  readonly #options: EdgeLinkOptions;
  readonly #pending = new Map<number, PendingQuestion>();
  readonly #clientSlots = new FairSlots(CLIENT_QUESTIONS_MAX);
  readonly #stopListening: () => void;
  /** Starts at a random number, so that a late answer to a previous process matches nothing. */
  #lastId = randomInt(2 ** 47);

  constructor(options: EdgeLinkOptions) {
    this.#options = options;
    this.#stopListening = options.direct.listen(TOPIC, (sender, payload) =>
      this.#receive(sender, payload),
    );
  }

  ping(edge: ActorId): void {
    this.#send(edge, { id: 0, question: { kind: "ping", hostname: "", token: "" } });
  }

  /** Returns the first answer that is not null, or null if the edges have none or do not respond. */
  async ask(edges: readonly ActorId[], question: Question): Promise<string | null> {
    if (edges.length === 0 || !questionSchema.safeParse(question).success) return null;
    // Clients can trigger the questions about challenges, so a flood for one hostname must not
    // displace those of other hostnames. The schedule limits the other kinds.
    const { kind, hostname } = question;
    const isFromClient = kind === "http-01" || kind === "tls-alpn-01";
    if (isFromClient && !this.#clientSlots.acquire(hostname)) return null;
    const id = (this.#lastId += 1);
    const { promise: response, resolve } = Promise.withResolvers<string | null>();
    const waiting = new Set(edges);
    const send = (): boolean => {
      for (const edge of waiting) this.#send(edge, { id, question });
      return true;
    };
    this.#pending.set(id, { waiting, resolve });
    const answer = await resendQuery({ pausesMs: PAUSES_MS, send, response });
    this.#pending.delete(id);
    if (isFromClient) this.#clientSlots.release(hostname);
    return answer ?? null;
  }

  close(): void {
    this.#stopListening();
    for (const { resolve } of this.#pending.values()) resolve(null);
  }

  #receive(sender: ActorId, payload: Uint8Array): void {
    const message = messageSchema.safeParse(parseJson(new TextDecoder().decode(payload))).data;
    if (message === undefined || !this.#options.accept(sender)) return;
    const { id } = message;
    if ("question" in message) {
      const response = Promise.resolve(this.#options.answer(message.question));
      return void response.then((answer) => this.#send(sender, { id, answer }));
    }
    const pending = this.#pending.get(id);
    if (pending === undefined || !pending.waiting.delete(sender)) return;
    if (message.answer !== null || pending.waiting.size === 0) pending.resolve(message.answer);
  }

  #send(edge: ActorId, message: z.infer<typeof messageSchema>): void {
    this.#options.direct.send(edge, TOPIC, Buffer.from(JSON.stringify(message)));
  }
}

interface PendingQuestion {
  readonly waiting: Set<ActorId>;
  readonly resolve: (answer: string | null) => void;
}

const questionSchema = z.object({
  kind: z.enum(["ping", "is-handling", "is-public", "budget", "http-01", "tls-alpn-01"]),
  hostname: z.string().regex(/^[\w.*-]{0,255}$/),
  token: z.string().regex(/^[\w-]{0,256}$/),
  /** For `budget`, the app that needs an order. The token then identifies the request. */
  app: z.string().max(255).optional(),
});

const messageSchema = z.union([
  z.object({ id: z.int(), question: questionSchema }),
  z.object({
    id: z.int(),
    answer: z
      .string()
      .regex(/^[\w.-]+$/)
      .nullable(),
  }),
]);

const TOPIC = "acme";
const PAUSES_MS = evenPauses(5, 400);
const CLIENT_QUESTIONS_MAX = 4_096;
