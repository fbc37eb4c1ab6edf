/** Delivers direct messages in memory between hosts whose actor IDs are their names. */
import { assert } from "#base/errors.ts";
import { DIRECT_PAYLOAD_BYTES_MAX, type DirectMessages } from "#replica/types.ts";

export interface Datagram {
  readonly sender: string;
  readonly target: string;
  readonly topic: string;
  readonly payload: Buffer;
}

type Handler = Parameters<DirectMessages["listen"]>[1];

export class DirectNetwork {
  /** Every message to a live member, including those that were lost. */
  readonly sent: Datagram[] = [];
  isLost: (datagram: Datagram) => boolean = () => false;
  readonly #handlersByHost = new Map<string, Map<string, Handler>>();

  /** Makes a host a live member, and returns its end of the network. */
  join(sender: string): DirectMessages {
    const handlers = this.#handlersByHost.getOrInsert(sender, new Map());
    return {
      members: () => [...this.#handlersByHost.keys()].filter((host) => host !== sender),
      listen(topic, handler) {
        handlers.set(topic, handler);
        return () => void handlers.delete(topic);
      },
      send: (target, topic, payload) => {
        assert(payload.length <= DIRECT_PAYLOAD_BYTES_MAX, "the payload must fit a datagram");
        const receiver = this.#handlersByHost.get(target);
        if (receiver === undefined || target === sender) return false;
        const datagram = { sender, target, topic, payload: Buffer.from(payload) };
        this.sent.push(datagram);
        if (!this.isLost(datagram)) queueMicrotask(() => receiver.get(topic)?.(sender, payload));
        return true;
      },
    };
  }
}
