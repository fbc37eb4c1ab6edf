/**
 * Carries events and calls between the threads of one process. Each feature declares its own topics
 * with `eventTopic` and `callTopic`.
 *
 * It uses `BroadcastChannel`, so messages do not wait for the main thread, which is busy with
 * requests, and a restarted thread needs no new ports. A message that has no receiver is dropped.
 */
import { randomUUID } from "node:crypto";
import type { BroadcastChannel } from "node:worker_threads";
import { CallChannel } from "#base/call-channel.ts";
import { PatinaError, withCode } from "#base/errors.ts";
import { openBroadcastChannel } from "#base/broadcast-channel.ts";

/** A topic whose events are delivered to every subscriber. */
interface EventTopic<Event> {
  readonly kind: "event";
  readonly name: string;
  /** Exists only for the type checker. */
  readonly types?: (event: Event) => Event;
}

/** A topic whose requests one thread serves. */
interface CallTopic<Request, Response> {
  readonly kind: "call";
  readonly name: string;
  /** Exists only for the type checker. */
  readonly types?: (request: Request, response: Response) => [Request, Response];
}

/** Declares a topic for events. The name must be unique, and events must survive `structuredClone`. */
export function eventTopic<Event>(name: string): EventTopic<Event> {
  return { kind: "event", name };
}

/** Declares a topic for calls. The name must be unique, and messages must survive `structuredClone`. */
export function callTopic<Request, Response>(name: string): CallTopic<Request, Response> {
  return { kind: "call", name };
}

/** A thread has started to serve the topic with this name. */
const SERVING = eventTopic<string>("serving");

interface Call<Request> {
  readonly id: number;
  readonly replyTo: string;
  readonly request: Request;
}

type Reply<Response> =
  | { readonly id: number; readonly response: Response }
  | { readonly id: number; readonly code: string; readonly message: string };

/** One thread's access to the bus. It does not keep the thread alive. */
export class ThreadBus {
  readonly #prefix: string;
  readonly #senders = new Map<string, BroadcastChannel>();
  readonly #idleTimers = new Map<string, NodeJS.Timeout>();
  readonly #receivers: BroadcastChannel[] = [];

  /** Instances are connected if their configs have the same node name. */
  constructor(config: { readonly replica: { readonly node: string } }) {
    // Keep this prefix. After a checkout is replaced in place, a restarted thread runs the new code.
    this.#prefix = `patina-certificates/${config.replica.node}/`;
  }

  publish<Event>(topic: EventTopic<Event>, event: NoInfer<Event>): void {
    this.#send(topic.name, event);
  }

  subscribe<Event>(topic: EventTopic<Event>, listener: (event: Event) => void): void {
    this.#receive(topic.name, (event) => listener(event as Event));
  }

  /** Responds to the calls of a topic. An error in `handler` rejects the call. */
  serve<Request, Response>(
    topic: CallTopic<Request, Response>,
    handler: (request: Request) => NoInfer<Response | Promise<Response>>,
  ): void {
    this.#receive(topic.name, (call) => {
      const { id, replyTo, request } = call as Call<Request>;
      Promise.try(handler, request).then(
        (response) => this.#reply(replyTo, { id, response }),
        (error: unknown) => {
          const { code, message } = withCode(error);
          this.#reply(replyTo, { id, code, message });
        },
      );
    });
    this.publish(SERVING, topic.name);
  }

  /** Calls `listener` whenever a thread starts to serve a topic, for example after its restart. */
  onServing<Request, Response>(topic: CallTopic<Request, Response>, listener: () => void): void {
    this.subscribe(SERVING, (name) => {
      if (name === topic.name) listener();
    });
  }

  /**
   * Returns a function that calls the thread which serves a topic, and rejects with `EDGE_SILENT`
   * after `timeoutMs`. Pending calls are sent again when that thread starts, so they must be idempotent.
   */
  caller<Request, Response>(
    topic: CallTopic<Request, Response>,
    timeoutMs: number,
  ): (request: Request) => Promise<Response> {
    const replyTo = randomUUID();
    const pending = new Map<number, Request>();
    const text = `no thread responded to the ${topic.name} request within ${timeoutMs} ms`;
    let lastId = 0;
    const calls = new CallChannel<Request, Response>({
      send: (id, request) => {
        pending.set((lastId = id), request);
        this.#sendCall(topic.name, { id, replyTo, request });
      },
      timeout: { afterMs: timeoutMs, createError: () => new PatinaError("EDGE_SILENT", text) },
    });
    this.#receive(replyTo, (message) => {
      const reply = message as Reply<Response>;
      if ("response" in reply) calls.resolve(reply.id, reply.response);
      else calls.reject(reply.id, new PatinaError(reply.code, reply.message));
    });
    this.onServing(topic, () => {
      for (const [id, request] of pending) this.#sendCall(topic.name, { id, replyTo, request });
    });
    return (request) => {
      const response = calls.call(request);
      const id = lastId;
      return response.finally(() => pending.delete(id));
    };
  }

  close(): void {
    for (const channel of [...this.#senders.values(), ...this.#receivers]) channel.close();
    this.#senders.clear();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #send(topic: string, message: unknown): void {
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- This is not a window.
    this.#senders.getOrInsertComputed(topic, () => this.#open(topic)).postMessage(message);
  }

  /** Closes the channel when its caller is idle, because a caller can exit without notice. */
  #reply(replyTo: string, reply: Reply<unknown>): void {
    this.#send(replyTo, reply);
    const close = (): void => {
      this.#senders.get(replyTo)?.close();
      this.#senders.delete(replyTo);
      this.#idleTimers.delete(replyTo);
    };
    this.#idleTimers
      .getOrInsertComputed(replyTo, () => setTimeout(close, REPLY_IDLE_MS).unref())
      .refresh();
  }

  /** An open channel also receives, so each call would wake every other thread that has made one. */
  #sendCall(topic: string, call: Call<unknown>): void {
    const channel = this.#open(topic);
    try {
      // oxlint-disable-next-line unicorn/require-post-message-target-origin -- This is not a window.
      channel.postMessage(call);
    } finally {
      channel.close();
    }
  }

  #receive(topic: string, listener: (message: unknown) => void): void {
    const channel = this.#open(topic);
    channel.addEventListener("message", (event) => listener((event as MessageEvent).data));
    channel.unref();
    this.#receivers.push(channel);
  }

  #open(topic: string): BroadcastChannel {
    return openBroadcastChannel(this.#prefix + topic).unref();
  }
}

/** Long enough for a busy caller to keep its channel. */
const REPLY_IDLE_MS = 250;
