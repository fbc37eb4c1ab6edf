/** Tests the warm-up in a supervised edge with two data-plane threads. */
import { once } from "node:events";
import { mkdtempDisposableSync, readdirSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { runPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { get, until } from "../../support/request-fixture.ts";
import { startStandalone } from "../../support/standalone-fixture.ts";

const WARM_UP = { PATINA__PROXY__WARM_UP: "always", PATINA__LOG__LEVEL: "debug" };
/** Omits the store thread, because the thread that it starts for SQL deadlines has the same name. */
const EARLY_THREAD = /^(?:data-plane|replica)/;

test("the warm-up of an upgrade reaches no machine, log, metric, trace, usage total or rate limit", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-warm-up-"));
  let spans = "";
  await using collector = createServer((request, response) => {
    void text(request).then((body) => response.end(() => (spans += body)));
  });
  await once(collector.listen(0, "127.0.0.1"), "listening");
  const accessLog = join(directory.path, "access.log");
  const hosts = new Set<string | undefined>();
  await using host = await startStandalone(
    {
      ...WARM_UP,
      PATINA__WATCHDOG__STANDBY_MS: "0",
      PATINA__PROXY__ACCESS_LOG: accessLog,
      // The warm-up's clients have the same address as this test's, and send many more requests.
      PATINA__PROXY__APP_DEFAULTS: JSON.stringify({
        rate_limits: [{ requests: 300, window_ms: "1h" }],
      }),
      OTEL_EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${(collector.address() as AddressInfo).port}`,
      OTEL_TRACES_SAMPLER: "always_on",
    },
    ({ headers }, response) => void (hosts.add(headers.host), response.end()),
  );
  const upgrade = await runPatina(["upgrade", "--config", host.config]);
  expect(upgrade).toMatchObject({ code: 0 });
  await until(
    "both threads have finished",
    () => linesOf(host.edge, "warm-up-finished").length === 2,
  );

  const before = (await get(host.health, "/metrics")).text.split("\n");
  const TRAFFIC =
    /^patina_(?:http|tls|upstream|cache|rate|route_picks|outlier|trace|app)\w*_total\b.* [1-9]/;
  expect(before.filter((line) => TRAFFIC.test(line))).toEqual([]);
  expect((await host.ask("/after")).status).toBe(200);
  expect(
    (await get(host.health, "/metrics")).text.split("\n").some((line) => TRAFFIC.test(line)),
  ).toBe(true);
  const usage = (await host.callApi("GET", "/v1/usage")).text;
  expect(usage).toContain("shop");
  expect(usage).not.toMatch(/app-\d/);

  await host.edge.end();
  expect([...hosts]).toEqual(["shop.test"]);
  for (const output of [readFileSync(accessLog, "utf8"), spans]) {
    expect(output).toContain("/after");
    expect(output).not.toContain("warm-up.invalid");
  }
  expect(host.edge.output.stderr).not.toMatch(/warm-up\.invalid|warm-up-failed/);
});

test("a standby that is warming up stops that and serves with the threads that it has started when the edge is killed", async () => {
  const env = { ...WARM_UP, PATINA__WATCHDOG__STANDBY_MS: "1" };
  await using host = await startStandalone(env, (_request, response) => response.end());
  await until("the standby has started", () => linesOf(host.edge, "standby").length > 0);
  const standby = linesOf(host.edge, "standby")[0]?.pid as number;
  const threads = (): string[] =>
    readdirSync(`/proc/${standby}/task`).filter((id) =>
      EARLY_THREAD.test(readFileSync(`/proc/${standby}/task/${id}/comm`, "utf8")),
    );
  await until("the standby is warming up", () => threads().length === 2);
  const early = threads();
  process.kill(linesOf(host.edge, "edge-ready")[0]?.pid as number, "SIGKILL");

  // Each request has a new connection, and the kernel spreads them over the threads' sockets.
  for (let count = 0; count < 20; count++)
    await until("a request is served", async () => (await host.ask("/")).status === 200);
  await until(
    "the API responds",
    async () => (await host.callApi("GET", "/v1/apps")).status === 200,
  );
  // A new thread has its parent's name for a moment.
  await until("only the early threads exist", () => threads().join() === early.join());
  await until(
    "both warm-ups have stopped",
    () => linesOf(host.edge, "warm-up-finished").length >= 2,
  );
  const [first] = linesOf(host.edge, "warm-up-finished");
  expect(first?.isComplete).toBe(false);
  expect(linesOf(host.edge, "warm-up-failed")).toEqual([]);
});

function linesOf(edge: PatinaProcess, event: string): Record<string, unknown>[] {
  const lines = edge.output.stderr
    .split("\n")
    .filter((line) => line.includes(`"event":"${event}"`));
  return lines.map((line) => JSON.parse(line) as Record<string, unknown>);
}
