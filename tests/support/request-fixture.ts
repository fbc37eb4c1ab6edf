/** HTTP request and polling helpers for end-to-end tests. */
import { request as httpRequest, type IncomingHttpHeaders } from "node:http";
import { errorText } from "#base/errors.ts";

/** Timeout for every wait, in ms. It is generous because no test measures speed. */
export const LIMIT_MS = 120_000;

/** An HTTP response with its complete body. */
export interface TestResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

export interface PollPace {
  /** By default, only the test's own timeout limits the wait. */
  readonly limitMs?: number;
  /** Pause after the first attempt. With 0, it is one event-loop iteration. Default: 2. */
  readonly pauseMs?: number;
  /** If set, each pause is half as long again as the previous one, up to this limit. */
  readonly pauseMaxMs?: number;
}

/**
 * Polls `ask` until it returns true, or throws after `limitMs`. An error with a `code`, such as a
 * refused connection, is treated as false.
 */
export async function until(
  what: string,
  ask: () => Promise<boolean> | boolean,
  limitMs = LIMIT_MS,
): Promise<void> {
  let last = "";
  const tryAsk = async (): Promise<boolean> => {
    try {
      return await ask();
    } catch (error) {
      if (!(error instanceof Error) || !("code" in error)) throw error;
      last = `; last error: ${errorText(error)}`;
      return false;
    }
  };
  if (!(await poll(tryAsk, { limitMs, ...BACKOFF })))
    throw new Error(`timed out waiting for: ${what}${last}`);
}

/**
 * Like `until`, but polls at a short, fixed interval and tolerates no error. It suits state in the
 * test's own process, and waits that a benchmark measures.
 */
export async function untilTrue(
  condition: () => Promise<boolean> | boolean,
  pace: PollPace = {},
): Promise<void> {
  if (!(await poll(condition, pace)))
    throw new Error(`timed out waiting for: ${String(condition)}`);
}

/** Polls until the condition holds. Returns false on timeout. Fake timers do not affect it. */
export async function poll(
  condition: () => Promise<boolean> | boolean,
  { limitMs = Infinity, pauseMs = 2, pauseMaxMs = pauseMs }: PollPace,
): Promise<boolean> {
  const deadlineMs = realNow() + limitMs;
  for (let nextMs = pauseMs; !(await condition()); nextMs = Math.min(1.5 * nextMs, pauseMaxMs)) {
    if (realNow() >= deadlineMs) return false;
    await new Promise((wake) =>
      nextMs === 0 ? setRealImmediate(wake) : setRealTimeout(wake, nextMs),
    );
  }
  return true;
}

/** Sends a GET request on a new connection. */
export async function get(
  port: number,
  path: string,
  options: { ip?: string } = {},
): Promise<TestResponse> {
  return await send(port, path, options);
}

/** Sends a request on a new connection. Rejects with the system error if the connection fails. */
export async function send(
  port: number,
  path: string,
  options: {
    ip?: string;
    method?: string;
    body?: string;
    /** Maximum time without activity. Default: `LIMIT_MS`. */
    limitMs?: number;
    headers?: Readonly<Record<string, string>>;
  } = {},
): Promise<TestResponse> {
  const { promise, resolve, reject } = Promise.withResolvers<TestResponse>();
  const { ip = "127.0.0.1", method = "GET", body, headers = {}, limitMs = LIMIT_MS } = options;
  const type = body === undefined ? {} : { "content-type": "application/json" };
  const outgoing = httpRequest(
    { host: ip, port, path, method, agent: false, headers: { ...type, ...headers } },
    (response) => {
      let text = "";
      response.setEncoding("utf8");
      response.on("data", (part: string) => (text += part));
      response.on("error", reject);
      response.on("end", () =>
        resolve({ status: response.statusCode ?? 0, headers: response.headers, text }),
      );
    },
  );
  outgoing.setTimeout(limitMs, () => outgoing.destroy(new Error(`${path}: no response`)));
  outgoing.on("error", reject);
  outgoing.end(body);
  return await promise;
}

/** The polling interval backs off, so short waits finish quickly and long waits use little CPU. */
const BACKOFF = { pauseMs: 20, pauseMaxMs: 200 };
const { setTimeout: setRealTimeout, setImmediate: setRealImmediate } = globalThis;
const realNow = performance.now.bind(performance);
