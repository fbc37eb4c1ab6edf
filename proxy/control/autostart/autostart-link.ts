/**
 * Sends autostart messages as direct messages between replicas. Messages that are queued together
 * for the same replica are batched into datagrams.
 */
import { type ActorId, DIRECT_PAYLOAD_BYTES_MAX, type DirectMessages } from "#replica/types.ts";
import {
  type AutostartMessage,
  decodeMessages,
  encodeMessages,
} from "#routing/autostart/autostart-message.ts";

interface Endpoint {
  readonly actorId: ActorId;
  readonly direct: Pick<DirectMessages, "send" | "listen">;
}

type Receiver = (sender: ActorId, messages: readonly AutostartMessage[]) => void;

export class AutostartLink {
  readonly #replica: Endpoint;
  readonly #receive: Receiver;
  readonly #stopListening: () => void;
  #messagesByTarget = new Map<ActorId, AutostartMessage[]>();
  #isClosed = false;

  constructor(replica: Endpoint, receive: Receiver) {
    this.#replica = replica;
    this.#receive = receive;
    this.#stopListening = replica.direct.listen(TOPIC, (sender, payload) =>
      receive(sender, decodeMessages(payload)),
    );
  }

  send(target: ActorId, message: AutostartMessage): void {
    if (this.#messagesByTarget.size === 0) queueMicrotask(() => this.#flush());
    const messages = this.#messagesByTarget.get(target) ?? [];
    messages.push(message);
    this.#messagesByTarget.set(target, messages);
  }

  close(): void {
    this.#isClosed = true;
    this.#stopListening();
  }

  #flush(): void {
    const { actorId, direct } = this.#replica;
    const batches = this.#messagesByTarget;
    this.#messagesByTarget = new Map();
    if (this.#isClosed) return;
    for (const [target, messages] of batches) {
      // An edge may also host machines, so deliver such messages locally.
      if (target === actorId) this.#receive(actorId, messages);
      else {
        const payloads = encodeMessages(messages, DIRECT_PAYLOAD_BYTES_MAX);
        for (const payload of payloads) direct.send(target, TOPIC, payload);
      }
    }
  }
}

const TOPIC = "autostart";
