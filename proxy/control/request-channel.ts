/**
 * Sends requests to other hosts as direct messages, and serves their requests. The channel matches responses
 * to requests, resends what is lost, applies timeouts and limits the work for other hosts.
 *
 * The channel adds no header. Each topic defines its own bytes, which hosts of other versions also use.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { type ActorId, DIRECT_PAYLOAD_BYTES_MAX, type DirectMessages } from "#replica/types.ts";
import type { RequestTopic } from "./request-topic.ts";
import { pauseUnreferenced } from "./polling.ts";

interface ChannelOptions<Request, Response> {
  readonly direct: Pick<DirectMessages, "send" | "listen">;
  /** This host. If it is set, a request to this host is served locally. */
  readonly self?: ActorId;
  /** Returns the responses to a request, which may be none. Without it, requests are ignored. */
  readonly serve?: ServeFunction<Request, Response> | undefined;
  /** Maximum number of requests that are served concurrently. Further ones are dropped. */
  readonly servingMax?: number;
  /** Called for each valid message, which is ignored unless this returns true. */
  readonly accept?: (sender: ActorId) => boolean;
  /** Receives every response, including those that are late or were not requested. */
  readonly onResponse?: Listener<Response>;
  /** If it is set, a `PatinaError` from `serve` is logged and drops the request. Otherwise `serve` must not fail. */
  readonly log?: Logger;
}

type ServeFunction<Request, Response> = (
  request: Request,
  sender: ActorId,
) => readonly Response[] | Promise<readonly Response[]>;

type Listener<Response> = (response: Response, sender: ActorId) => void;

interface CallOptions<Response> {
  /** The wait after each attempt. Their sum is the call's timeout. */
  readonly pausesMs: readonly number[];
  /** Returns whether a response ends the call. */
  readonly isFinal?: (response: Response) => boolean;
  /** Ends the call if it aborts while the call is in progress. */
  readonly signal?: AbortSignal;
}

/** A request that receives responses until it is disposed. */
export interface OpenRequest extends Disposable {
  /** Sends the request once. Returns false if the target is not a live member. */
  send(target: ActorId): boolean;
}

export class RequestChannel<Request extends object, Response extends object> {
  readonly #topic: RequestTopic<Request, Response>;
  readonly #options: ChannelOptions<Request, Response>;
  readonly #stopListening: () => void;
  /** The open requests. Their callers limit their number. */
  readonly #listenersByKey = new Map<string | number, Set<Listener<Response>>>();
  /** Ends each call in progress. */
  readonly #calls = new Set<() => void>();
  /** The sender and key of each request that is being served. */
  readonly #serving = new Set<string>();
  #isClosed = false;

  constructor(topic: RequestTopic<Request, Response>, options: ChannelOptions<Request, Response>) {
    this.#topic = topic;
    this.#options = options;
    this.#stopListening = options.direct.listen(topic.name, this.#receive);
  }

  /**
   * Sends each attempt to the next live target, starting at a random one. Returns the first final response,
   * which by default is any response, or undefined after the timeout or if no target is live. If `request` is a
   * function, each attempt has its own request, so that the parts of different responses are not mixed.
   */
  async call(
    targets: readonly ActorId[],
    request: Request | (() => Request),
    options: CallOptions<Response>,
  ): Promise<Response | undefined> {
    const final = Promise.withResolvers<Response | null>();
    const receive = (response: Response): void => {
      if (options.isFinal?.(response) ?? true) final.resolve(response);
    };
    using requests = new DisposableStack();
    let current: OpenRequest | undefined;
    const queue = [...targets];
    queue.push(...queue.splice(0, Math.floor(Math.random() * queue.length)));
    return await this.#retry(options, final, () => {
      if (typeof request === "function") current = requests.use(this.open(request(), receive));
      else current ??= requests.use(this.open(request, receive));
      const sentAt = queue.findIndex((target) => current?.send(target));
      queue.push(...queue.splice(0, sentAt + 1));
      return sentAt >= 0;
    });
  }

  /**
   * Sends each attempt to all targets that have not responded, until all have, a response is final or the
   * timeout expires. Returns the first response of each target.
   */
  async callAll(
    targets: readonly ActorId[],
    request: Request,
    options: CallOptions<Response>,
  ): Promise<Map<ActorId, Response>> {
    const final = Promise.withResolvers<Response | null>();
    const responses = new Map<ActorId, Response>();
    const pending = new Set(targets);
    using open = this.open(request, (response, sender) => {
      if (!pending.delete(sender)) return;
      responses.set(sender, response);
      if (pending.size === 0 || options.isFinal?.(response)) final.resolve(response);
    });
    await this.#retry(options, final, () => {
      for (const target of pending) open.send(target);
      return pending.size > 0;
    });
    return responses;
  }

  /** Opens a request that the caller resends itself. Only hosts to which it has been sent can respond. */
  open(request: Request, onResponse: Listener<Response>): OpenRequest {
    const key = this.#keyOf(request);
    const targets = new Set<ActorId>();
    const listener: Listener<Response> = (response, sender) => {
      if (targets.has(sender)) onResponse(response, sender);
    };
    const listeners = this.#listenersByKey.getOrInsert(key, new Set()).add(listener);
    return {
      send: (target) => {
        targets.add(target);
        return this.send(target, request);
      },
      [Symbol.dispose]: () => {
        listeners.delete(listener);
        if (listeners.size === 0) this.#listenersByKey.delete(key);
      },
    };
  }

  /** Sends a request once, for `onResponse`. Returns false if the target is not a live member. */
  send(target: ActorId, request: Request): boolean {
    return this.#send(target, this.#topic.request.encode(request));
  }

  /** Stops serving requests, and ends all calls as if they had timed out. */
  close(): void {
    this.#isClosed = true;
    this.#stopListening();
    for (const end of this.#calls) end();
  }

  /** Calls `send` before each pause, until it returns false or `final` resolves. */
  async #retry(
    { pausesMs, signal }: CallOptions<Response>,
    final: PromiseWithResolvers<Response | null>,
    send: (attempt: number) => boolean,
  ): Promise<Response | undefined> {
    const end = (): void => final.resolve(null);
    this.#calls.add(end);
    signal?.addEventListener("abort", end);
    try {
      for (const [attempt, pauseMs] of pausesMs.entries()) {
        if (this.#isClosed || !send(attempt)) break;
        const response = await pauseUnreferenced(pauseMs, final.promise);
        if (response !== undefined) return response ?? undefined;
      }
      return undefined;
    } finally {
      this.#calls.delete(end);
      signal?.removeEventListener("abort", end);
    }
  }

  /** Ignores a malformed message, and one of a kind that a later version has added. */
  readonly #receive = (sender: ActorId, payload: Uint8Array): void => {
    const { accept = () => true, onResponse } = this.#options;
    const response = this.#topic.response.decode(payload);
    if (response === undefined) {
      const request = this.#topic.request.decode(payload);
      if (request !== undefined && accept(sender)) void this.#serve(request, sender);
    } else if (accept(sender)) {
      onResponse?.(response, sender);
      const listeners = this.#listenersByKey.get(this.#keyOf(response)) ?? [];
      for (const listener of listeners) listener(response, sender);
    }
  };

  /** Drops the retries of a request while it is being served, because one response satisfies them all. */
  async #serve(request: Request, sender: ActorId): Promise<void> {
    const { serve, servingMax = SERVING_MAX, log } = this.#options;
    const key = `${sender} ${this.#keyOf(request)}`;
    if (serve === undefined || this.#serving.has(key) || this.#serving.size >= servingMax) return;
    this.#serving.add(key);
    try {
      const result = serve(request, sender);
      const responses = result instanceof Promise ? await result : result;
      if (this.#isClosed) return;
      for (const response of responses) this.#send(sender, this.#topic.response.encode(response));
    } catch (error) {
      if (log === undefined || !(error instanceof PatinaError)) throw error;
      log.debug?.("poll-unanswered", errorText(error));
    } finally {
      this.#serving.delete(key);
    }
  }

  #keyOf(message: Request | Response): string | number {
    return this.#topic.keyOf?.(message) ?? "";
  }

  #send(target: ActorId, payload: Uint8Array): boolean {
    const { direct, self } = this.#options;
    // SQL can create a name that is too long for a datagram. Such a message is lost, and its call times out.
    if (payload.length > DIRECT_PAYLOAD_BYTES_MAX) return true;
    if (target !== self) return direct.send(target, this.#topic.name, payload);
    this.#receive(target, payload);
    return true;
  }
}

/** Returns the pauses of a call that is resent at a fixed interval. */
export function evenPauses(attempts: number, pauseMs: number): number[] {
  return Array.from({ length: attempts }, () => pauseMs);
}

const SERVING_MAX = 4_096;
