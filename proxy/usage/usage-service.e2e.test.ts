/** Tests the metrics page, and the access to it and to the totals through the real API server. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { needs } from "#tests/support/peer-tests.ts";
import { ApiTokens } from "../control/apps/tokens/api-tokens.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { callPatina } from "#tests/support/command-fixture.ts";
import type { DeletionLog } from "./usage-baselines.ts";
import { errorLog, recordersOf } from "./usage-fixture.ts";
import { allocateUsage } from "./usage-layout.ts";
import { UsageService } from "./usage-service.ts";

const ROOT = "root-token";
const directory = mkdtempSync(join(tmpdir(), "patina-usage-"));
const deletions: DeletionLog = {
  read: async () => new Map(),
  readAfter: async (cursor) => ({ deletionsByApp: new Map(), cursor }),
};
let api: ApiFixture;
let shop = "";
let reader = "";

beforeAll(async () => {
  const { service, serve } = startService(2);
  serve({ shop: 1, bank: 3, blog: 2 });
  const tokens = await ApiTokens.open(join(directory, "tokens"), errorLog());
  const usage = () => Promise.resolve(service);
  api = await ApiFixture.start({ server: { bearerToken: ROOT, tokens, usage } });
  shop = (await patina("tokens create shop --app shop")).stdout.trim();
  reader = (await patina("tokens create reader --read-only")).stdout.trim();
});

afterAll(async () => {
  await api.stop();
  rmSync(directory, { recursive: true });
});

test("a scrape lists the busiest apps and sums the rest, unless it names apps", async () => {
  const all = await get("/v1/metrics/apps", reader);
  expect(requestsIn(all.text)).toEqual({ bank: 3, blog: 2, other: 1 });
  expect(all.text).toContain('patina_machine_attempts_total{app="bank",machine="bank-1"} 3\n');
  expect(all.text).not.toContain("shop");
  const named = await get("/v1/metrics/apps?app=shop&app=idle&app=shop", reader);
  expect(requestsIn(named.text)).toEqual({ shop: 1, idle: 0 });
});

test.each(["/v1/metrics/apps", "/v1/usage"])(
  "%s needs a token, and shows an app token only its app",
  async (path) => {
    expect((await get(path, "wrong")).status).toBe(401);
    for (const query of ["", "?app=shop&app=bank"]) {
      const { text } = await get(path + query, shop);
      expect(text).toContain('"shop"');
      expect(text).not.toMatch(/bank|blog|"other"|unattributed/);
    }
    expect((await get(`${path}?app=bank`, shop)).text).not.toMatch(/bank|shop/);
  },
);

test.each(["limit=0", "limit=1e3", "limit=10001", "app="])("?%s is rejected", async (query) => {
  expect((await get(`/v1/usage?${query}`, ROOT)).status).toBe(400);
});

test("a host that does not count usage responds with USAGE_DISABLED", async () => {
  const agent = await api.startSibling();
  const response = await agent.json("GET", "/v1/usage");
  await agent.stop();
  expect(response).toMatchObject({ status: 404, body: { code: "USAGE_DISABLED" } });
});

test("patina usage prints a table, or one app as JSON", async () => {
  expect((await patina("usage")).stdout).toMatch(
    /^app +requests.*\nbank +3 +30 +300 +0 +0 +0\nblog/,
  );
  expect(JSON.parse((await patina("usage blog --json")).stdout)).toEqual({
    since: expect.any(Number),
    usage: [
      {
        app: "blog",
        requests: 2,
        received_bytes: 20,
        sent_bytes: 200,
        tcp_connections: 0,
        http3_requests: 0,
        cache_hits: 0,
        cache_misses: 0,
      },
    ],
  });
});

test("other grows by exactly the traffic that no app's series shows when the busiest app changes", async () => {
  const { plan, service, serve } = startService(1);
  const scrape = async (from = service) => requestsIn([...(await from.metrics(null))].join(""));
  serve({ a: 10, b: 5 });
  expect(await scrape()).toEqual({ a: 10, other: 5 });
  serve({ a: 1, b: 100 });
  expect(await scrape()).toEqual({ b: 105, other: 106 });
  serve({ a: 2, b: 3 });
  expect(await scrape()).toEqual({ b: 108, other: 108 });
  serve({ c: 1_000 });
  expect(await scrape()).toEqual({ c: 1_000, other: 108 });
  serve({ a: 1_000 });
  expect(await scrape()).toEqual({ c: 1_000, other: 1_108 });
  // A replacement of the replica thread has a new service, which chooses another app.
  const replacement = new UsageService({ plan, appsMax: 1, deletions });
  expect(await scrape(replacement)).toEqual({ a: 1_013, other: 1_108 });
  serve({ b: 1 });
  expect(await scrape(replacement)).toEqual({ a: 1_013, other: 1_109 });
});

test("a machine's counters do not decrease when one thread frees its record", async () => {
  const { service, recorders } = startService(1);
  const machine = { appId: "a", machineId: "m" };
  for (const recorder of recorders) recorder.countAttempt(machine, false);
  const scrape = async () => [...(await service.metrics(["a"]))].join("");
  expect(await scrape()).toContain('attempts_total{app="a",machine="m"} 2\n');
  for (const hour of [1, 2]) recorders[0]!.tick(hour * 3_600_000);
  recorders[1]!.countAttempt(machine, false);
  expect(await scrape()).toContain('attempts_total{app="a",machine="m"} 3\n');
});

test("an app named other has its own label, and the histogram's buckets are cumulative", async () => {
  const { service, serve } = startService(2);
  serve({ other: 3, _other: 2, rest: 1 });
  const text = [...(await service.metrics(null))].join("");
  expect(requestsIn(text)).toEqual({ _other: 3, __other: 2, other: 1 });
  const buckets = [...text.matchAll(/_bucket\{app="_other",le="(.+)"\} (\d+)/g)];
  const counts = Object.fromEntries(buckets.map(([, bound, count]) => [bound, Number(count)]));
  expect(counts).toMatchObject({ "0.01": 0, "0.025": 3, "+Inf": 3 });
  expect(text).toContain('patina_app_request_duration_seconds_sum{app="_other"} 0.075\n');
});

test("promtool accepts a page with hostile IDs", needs("prometheus"), async () => {
  const { service, serve } = startService(5);
  serve({ 'a"} 1\nb{c="\\': 1, "größe\r": 1 });
  const input = [...(await service.metrics(null))].join("");
  const result = spawnSync("promtool", ["check", "metrics"], { input, encoding: "utf8" });
  expect(result).toMatchObject({ status: 0, stderr: "" });
});

function startService(appsMax: number) {
  const plan = allocateUsage(["a", "b"], 2 ** 16, join(directory, "usage"));
  const recorders = recordersOf(plan);
  const serve = (requestsByApp: Readonly<Record<string, number>>): void => {
    for (const [appId, requests] of Object.entries(requestsByApp)) {
      for (let count = 0; count < requests; count++) {
        const recorder = recorders[count % 2]!;
        recorder.countRequest(recorder.slotOf(appId), 200, 25);
        recorder.addBytes(recorder.slotOf(appId), 10, 100);
        recorder.countAttempt({ appId, machineId: `${appId}-1` }, false);
      }
    }
  };
  return { plan, recorders, serve, service: new UsageService({ plan, appsMax, deletions }) };
}

function requestsIn(page: string): Record<string, number> {
  const lines = page.matchAll(
    /^patina_app_requests_total\{app="(.*)",status_class="2xx"\} (.+)$/gm,
  );
  return Object.fromEntries([...lines].map(([, app = "", value]) => [app, Number(value)]));
}

function get(path: string, token: string): ReturnType<ApiFixture["call"]> {
  return api.call({ path, headers: { authorization: `Bearer ${token}` } });
}

function patina(words: string): ReturnType<typeof callPatina> {
  const target = ["--api-addr", `http://127.0.0.1:${api.port}`, "--token", ROOT];
  return callPatina([...words.split(" "), ...target]);
}
