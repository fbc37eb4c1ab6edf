/** Tests one thread's warm-up with real sockets. `tests/hosts/traffic/warm-up.e2e.test.ts` tests it in an edge. */
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { mkdtempDisposableSync, readdirSync } from "node:fs";
import { Server, Socket, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import { configFile } from "../../config/config.ts";
import { runWarmUp } from "./run-warm-up.ts";

afterEach(() => void vi.restoreAllMocks());

test("the warm-up connects only to its own listeners, and leaves no listener or file behind", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-warm-up-"));
  const bound = new BoundListeners();
  bound.watchThread();
  const servers = new Map<string, Server>();
  const onListening = (message: unknown): void => {
    const { server } = message as { server: Server };
    const { address, port } = server.address() as AddressInfo;
    servers.set(`${address}:${port}`, server);
  };
  subscribe("tracing:net.server.listen:asyncEnd", onListening);
  // Without the addon, the proxy's connections to machines also pass through `Socket`.
  const targets = new Set<string>();
  const stop = new AbortController();
  const emit = vi.spyOn(Socket.prototype, "emit");
  const timer = setInterval(() => {
    for (const [event, host, port] of emit.mock.calls as unknown[][]) {
      if (event === "connectionAttempt") targets.add(`${String(host)}:${String(port)}`);
    }
    emit.mockClear();
    if (targets.size >= 5) stop.abort();
  }, 10);
  const lines = await run(stop.signal, { access_log: join(directory.path, "access.log") });
  clearInterval(timer);
  unsubscribe("tracing:net.server.listen:asyncEnd", onListening);

  expect(lines).toEqual([expect.objectContaining({ event: "warm-up-finished", level: "debug" })]);
  expect([...targets].toSorted()).toEqual([...servers.keys()].toSorted());
  expect([...servers.keys()].filter((address) => !address.startsWith("127.0.0.1:"))).toEqual([]);
  expect([...servers.values()].filter((server) => server.listening)).toEqual([]);
  expect(bound.list()).toEqual([]);
  expect(readdirSync(directory.path)).toEqual([]);
});

test("runWarmUp logs a warning and resolves if the warm-up cannot listen", async () => {
  vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server) {
    process.nextTick(() => this.emit("error", new Error("listen EMFILE")));
    return this;
  });
  expect(await run(new AbortController().signal)).toEqual([
    expect.objectContaining({ event: "warm-up-failed", msg: expect.stringContaining("EMFILE") }),
  ]);
});

/** Runs a warm-up, and returns its log lines. */
async function run(signal: AbortSignal, proxy: object = {}): Promise<unknown[]> {
  const lines: unknown[] = [];
  const write = (line: string): void => void lines.push(JSON.parse(line));
  const log = createLogger({ level: "debug", write, nowMs: Date.now });
  const source = { config: configFile.parse({ proxy }), addonPath: undefined };
  await runWarmUp(source, log, { signal, pauseFactor: 0 });
  return lines;
}
