/** Starts an app with the cache, whose machine counts its requests. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { vi } from "vitest";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { Engine } from "../../data-plane/engine.ts";
import type { TestResponse } from "../../testing/test-client.ts";
import type { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport } from "../../testing/test-transports.ts";
import { PendingResponse, WAIT_MS_MAX } from "./pending-response.ts";
import type { Purge } from "./purges.ts";
import { CacheStore } from "./store/cache-store.ts";

export type Handler = (request: IncomingMessage, response: ServerResponse, count: number) => void;

interface CachedAppOptions {
  readonly transport?: Transport;
  readonly settings?: object;
  readonly proxy?: Parameters<typeof startRoute>[2];
}

export const FRESH = { "cache-control": "max-age=600" };
export const PUBLIC = { "cache-control": "public, max-age=600" };

/** Responds with these headers, and with the request's number as the body. */
export function sending(headers: object, status = 200): Handler {
  return (_request, response, count) =>
    void response.writeHead(status, { ...headers }).end(`${count}`);
}

export async function startCachedApp(
  stack: TestStack,
  handler: Handler,
  { transport = "HTTP/1.1", settings = {}, proxy = {} }: CachedAppOptions = {},
) {
  vi.spyOn(CacheStore.prototype, "find");
  const quiet = { overload: { loop_delay_ms: 0 }, outliers: { ejected_share_max: 0 } };
  const route = await startRoute(stack, transport, { ...quiet, ...proxy });
  const app = {
    route,
    /** Tests can replace the handler. */
    handler,
    received: [] as IncomingMessage[],
    get: (headers: Record<string, string> = {}, target = "/") => route.ask(target, { headers }),
    /** Sends the requests in sequence, and returns their bodies separated by spaces. */
    async bodies(...requests: Record<string, string>[]): Promise<string> {
      const bodies: string[] = [];
      for (const headers of requests) bodies.push((await app.get(headers)).body);
      return bodies.join(" ");
    },
    /** Makes the machine delay its responses, and returns a function for each that sends it. */
    hold(): (() => void)[] {
      const held: (() => void)[] = [];
      const { handler: respond } = app;
      app.handler = (...request) => void held.push(() => respond(...request));
      return held;
    },
  };
  await route.machine("a1", (request, response) => {
    app.handler(request, response, app.received.push(request));
  });
  route.configure({ cache: true, ...settings });
  return app;
}

/** Returns the parameters of `Cache-Status`, without the time to live. */
export function outcomeOf({ headers }: TestResponse): string {
  return (headers.get("cache-status") ?? "").replaceAll(/^Patina; |; ttl=-?\d+/g, "");
}

export function purge(kind: Purge["kind"], value = "", app = "a"): void {
  for (const store of usedStores()) store.shared.purge({ app, kind, value });
}

/** Returns the stores in which the test's edges have looked up a request. */
export function usedStores(): CacheStore[] {
  return [...new Set(vi.spyOn(CacheStore.prototype, "find").mock.contexts as CacheStore[])];
}

/**
 * Returns a function that waits until this many requests have started to wait for a fetch. It also disables
 * their timeout, which would hide a fetch that never releases them.
 */
export function watchWaiters(): (count: number) => Promise<void> {
  holdTimeouts(WAIT_MS_MAX);
  const join = vi.spyOn(PendingResponse.prototype, "join");
  return (count) => until(() => join.mock.calls.length >= count);
}

/** Keeps timers with this delay from firing, and collects their callbacks in the returned array. */
function holdTimeouts(heldMs: number): (() => void)[] {
  const held: (() => void)[] = [];
  const start = setTimeout;
  vi.spyOn(globalThis, "setTimeout").mockImplementation((callback, ms, ...values) => {
    if (ms === heldMs) held.push(callback);
    return start(callback, ms === heldMs ? 2 ** 30 : ms, ...values);
  });
  return held;
}

/** Waits until the condition holds, for at most 20 seconds. */
export async function until(condition: () => boolean): Promise<void> {
  await untilTrue(condition, { limitMs: 20_000 });
}

/** Moves the monotonic clock of the edge forward, and waits until its deadlines use the new time. */
export async function skipSeconds(seconds: number): Promise<void> {
  const offsetMs = performance.now() - realNow() + seconds * 1_000;
  vi.spyOn(performance, "now").mockImplementation(() => realNow() + offsetMs);
  const tick = vi.spyOn(Engine.prototype, "tick").mockClear();
  // The process can have several engines. All of them have ticked once any has ticked twice.
  await until(() => tick.mock.contexts.length > new Set(tick.mock.contexts).size);
}

const realNow = performance.now.bind(performance);
