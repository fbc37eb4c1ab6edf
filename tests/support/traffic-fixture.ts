/** Generates steady traffic to an edge in end-to-end and network tests, and records failed requests. */
import {
  Agent,
  type IncomingHttpHeaders,
  request as httpRequest,
  type RequestOptions,
} from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { until } from "./request-fixture.ts";
import { IS_FULL } from "./rounds.ts";

export interface Outcome {
  /** Times on the clock of `performance.now()`. */
  readonly sentMs: number;
  readonly finishedMs: number;
  /** Why the request failed, as in `504 UPSTREAM_RESPONSE_TIMEOUT`, or null if it succeeded. */
  readonly failure: string | null;
}

/** Sends one request, on a new connection if `agent` is false. Must not reject. */
export type Sender = (agent: Agent | false) => Promise<Outcome>;

export type Pace =
  /**
   * Four clients each send one request at a time, with this pause in between. Two use keep-alive
   * connections, and two open a new connection per request.
   */
  | { readonly pauseMs: number }
  /** Requests start at this interval without waiting for responses, as with independent users. */
  | { readonly intervalMs: number };

export class Traffic implements Disposable {
  readonly #send: Sender;
  readonly #agent = new Agent({ keepAlive: true });
  readonly #failures: string[] = [];
  /** The clients, or the requests that were started at an interval. */
  readonly #running: Promise<void>[] = [];
  #timer: NodeJS.Timeout | undefined;
  #answered = 0;
  #longestMs = 0;
  #isStopped = false;

  /** Starts sending requests, either for `one.test` to an edge or with a custom sender. */
  constructor(
    target: { readonly ip: string; readonly httpPort: number } | Sender,
    pace: Pace = { pauseMs: PAUSE_MS },
  ) {
    const headers = { host: "one.test" };
    this.#send =
      typeof target === "function"
        ? target
        : (agent) => tryRequest({ host: target.ip, port: target.httpPort, agent, headers });
    if ("intervalMs" in pace) {
      this.#timer = setInterval(() => this.#running.push(this.#request(false)), pace.intervalMs);
    } else {
      const agents = [this.#agent, this.#agent, false, false] as const;
      this.#running.push(...agents.map((agent) => this.#runClient(agent, pace.pauseMs)));
    }
  }

  /** Number of requests that have succeeded. */
  get answered(): number {
    return this.#answered;
  }

  /** The longest time that any request took to complete or fail. */
  get longestMs(): number {
    return this.#longestMs;
  }

  /** Waits until 20 more requests have succeeded. */
  async flows(): Promise<void> {
    const goal = this.#answered + 20;
    await until("20 more requests have succeeded", () => this.#answered >= goal);
  }

  /** Waits until `count` more requests have succeeded or failed. */
  async waitForResults(count: number): Promise<void> {
    const finished = (): number => this.#answered + this.#failures.length;
    const goal = finished() + count;
    await until(`${count} more requests have finished`, () => finished() >= goal);
  }

  /** Stops sending, waits for the outstanding requests and returns the reason for each failure. */
  async stop(): Promise<readonly string[]> {
    this[Symbol.dispose]();
    await Promise.all(this.#running);
    this.#agent.destroy();
    return this.#failures;
  }

  /** Stops sending, without waiting for the outstanding requests. */
  [Symbol.dispose](): void {
    this.#isStopped = true;
    clearInterval(this.#timer);
  }

  async #runClient(agent: Agent | false, pauseMs: number): Promise<void> {
    while (!this.#isStopped) {
      await this.#request(agent);
      if (pauseMs > 0) await sleep(pauseMs);
    }
  }

  async #request(agent: Agent | false): Promise<void> {
    const { failure, sentMs, finishedMs } = await this.#send(agent);
    if (failure === null) this.#answered += 1;
    else this.#failures.push(failure);
    this.#longestMs = Math.max(this.#longestMs, finishedMs - sentMs);
  }
}

/** Sends a request, which succeeds if a complete response has status 200. Never rejects. */
export function tryRequest(
  options: RequestOptions,
  body?: Buffer,
): Promise<Outcome & { readonly headers: IncomingHttpHeaders }> {
  const sentMs = performance.now();
  return new Promise((resolve) => {
    const finish = (failure: string | null, headers: IncomingHttpHeaders = {}): void => {
      resolve({ sentMs, finishedMs: performance.now(), failure, headers });
    };
    const fail = (error: NodeJS.ErrnoException): void => {
      finish(error.code === "ABORT_ERR" ? "client timeout" : (error.code ?? errorText(error)));
    };
    const request = httpRequest(options, (response) => {
      const { statusCode, headers } = response;
      const failure = `${statusCode} ${String(headers["patina-error"])}`;
      response.on("error", fail).resume();
      response.on("end", () => finish(statusCode === 200 ? null : failure, headers));
    });
    request.on("error", fail).end(body);
  });
}

/**
 * With a 50 ms pause, the four clients send a request about every 12 ms, so a longer outage is
 * detected.
 */
const PAUSE_MS = IS_FULL ? 0 : 50;
