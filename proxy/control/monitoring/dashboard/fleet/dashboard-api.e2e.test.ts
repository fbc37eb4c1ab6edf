/** Tests the dashboard's routes and their access rules on a real API server, store and routing table. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestEdge } from "#proxy/testing/test-edge.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { readTime } from "#cli/commands/monitor/history.ts";
import { ApiTokens } from "../../../apps/tokens/api-tokens.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import type { AppSearch } from "../api-schemas.ts";
import type { EdgeQuery, QueryEdge } from "#proxy/table-builder/edge-query.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { machineRows, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import { callPatina } from "#tests/support/command-fixture.ts";
import { configFile } from "#proxy/config/config.ts";
import { PROXY_METRICS } from "#proxy/data-plane/metrics.ts";
import { HistoryLog } from "#proxy/table-builder/history/history-log.ts";
import { viewOf } from "#proxy/table-builder/views/table-views.ts";
import type { History } from "#proxy/table-builder/views/view-schemas.ts";
import type { Query } from "./app-search.ts";
import { FleetMember } from "./fleet-member.ts";

const directory = fs.mkdtempSync(join(tmpdir(), "patina-dashboard-api-"));
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const tokens = { admin: "root-token", read: "", app: "" };
const table = new RoutingTable({ standpoint: { region: "ams" } });
const history = new HistoryLog();
const released: string[] = [];
const stack = new TestStack();
let api: ApiFixture;
let member: FleetMember;

const query: Query = async (statement) =>
  (await Array.fromAsync((await api.backend.query(statement, 0)).pages)).flat();

/** Stands in for the main thread and the table thread. */
function answer(question: EdgeQuery): unknown {
  switch (question.kind) {
    case "hosts":
      return table.inspector.hosts();
    case "history":
      return history.query(question);
    case "quarantine":
      if (question.action === "release") released.push(question.id);
      return { holds: [], origins: [], changesets: [] };
    case "appSettings":
    case "appMachines":
    case "routeDecision":
    case "appHealth":
    case "unhealthyApps":
    case "namedApp":
      return viewOf({ table, defaults: { via: false }, nowMs: 0 }, question);
    default:
      throw new Error(`unexpected query: ${question.kind}`);
  }
}

async function call(scope: keyof typeof tokens, line: string, body?: unknown) {
  const [method = "", path = ""] = line.split(" ");
  const headers = { authorization: `Bearer ${tokens[scope]}`, "content-type": "application/json" };
  return await api.call({
    method,
    path,
    headers,
    ...(body === undefined ? {} : { body: JSON.stringify(body) }),
  });
}

async function read<Body = unknown>(scope: keyof typeof tokens, path: string): Promise<Body> {
  const { status, text } = await call(scope, `GET /v1/${path}`);
  expect({ status, text }).toMatchObject({ status: 200 });
  return JSON.parse(text) as Body;
}

beforeAll(async () => {
  const direct = { members: () => [], send: () => false, listen: () => () => undefined };
  const none = () => Promise.resolve([]);
  const edge = await TestEdge.start(stack);
  member = new FleetMember({
    config: configFile.parse({ replica: { node: "dashboard-api", region: "ams" } }),
    stateFolder: directory,
    replica: {
      actorId: "self",
      direct,
      query: async (one) => [...(await query(one))],
    },
    metrics: MetricSlots.allocate(PROXY_METRICS, 1),
    failingApps: () => ["a-shop"],
    predict: async (one) => ({ plan: await edge.plane.planRequest(one), certificate: undefined }),
    problems: { list: none, forRoute: none, ofApp: none },
    ask: ((question: EdgeQuery) => Promise.try(answer, question)) as QueryEdge,
    log,
  });
  const host = { node: "edge", region: "ams", kind: "edge" } as const;
  api = await ApiFixture.start({
    server: {
      bearerToken: tokens.admin,
      tokens: await ApiTokens.open(join(directory, "tokens"), log),
      dashboardData: { host, backend: () => member.backend() },
    },
  });
  for (const scope of ["read", "app"] as const) {
    const grant = { name: scope, scope, ...(scope === "app" && { app: "shop" }) };
    tokens[scope] = (
      JSON.parse((await call("admin", "POST /v1/tokens", grant)).text) as { token: string }
    ).token;
  }
  const written = await call("admin", "POST /v1/transactions", [
    "INSERT INTO apps (id, name) VALUES ('shop', 'Shop'), ('bank', '100% Bank'), ('settings/shop/1', '')",
    "INSERT INTO hostnames (hostname, app_id) VALUES ('a.test', 'shop'), ('www.test', 'shop'), ('a.www.test', 'bank')",
    "INSERT INTO hostnames (hostname, app_id) VALUES ('*.xn--bcher-kva.example', 'shop'), ('*', 'bank')",
    "INSERT INTO machines (id, app_id, state) VALUES ('1', 'shop', 'started'), ('2', 'shop', ''), ('3', 'a-shop', '')",
  ]);
  expect(written).toMatchObject({ status: 200 });
  table.apply(
    rowsEvent([
      settingsRow({ compression: true }, "shop"),
      ...machineRows("1", { app: "shop" }),
      ...machineRows("3", { app: "bank" }),
      rowOf("checks", ["3", "web", "up"], { status: "critical" }),
      rowOf("hostnames", ["*.xn--bcher-kva.example"], { app_id: "shop" }),
      rowOf("hostnames", ["a.test"], { app_id: "shop" }),
      rowOf("hostnames", ["www.test"], { app_id: "shop" }),
      rowOf("hostnames", ["*"], { app_id: "bank" }),
    ]),
  );
  const entry = { time: 60_000, action: "changed", writer: "w1", write: "a:1" } as const;
  const fields = [{ name: "state", old: "started", new: "stopped" }];
  for (const app of ["shop", "bank", "gone.xn--bcher-kva.example"])
    history.add({ ...entry, app, kind: "machine", object: `${app}-1`, fields });
  history.add({ ...entry, app: "", kind: "bulk", object: "7 changes", fields: [] });
});

afterAll(async () => {
  await stack.close();
  member.stop();
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test.each([
  ["", ["a-shop", "bank", "shop"]],
  ["shop", ["shop", "a-shop"]],
  ["WWW.test", ["shop", "bank"]],
  ["https://ada:pw@A.test.:8443/cart?x=1", ["shop"]],
  ["x.B%C3%BCcher.example", ["shop"]],
  ["wss://x.b%C3%BCcher.example:8443/feed&after=", ["shop"]],
  ["x.b%C3%BCcher.example&after=shop", []],
  ["b%C3%BCcher", ["shop"]],
  ["other.example", ["bank"]],
  ["misspelled", []],
  ["a/b", []],
  ["&unhealthy=true", ["a-shop", "bank"]],
  ["&unhealthy=true&limit=1&after=a-shop", ["bank"]],
  ["0%25&unhealthy=true", ["bank"]],
  ["other.example&unhealthy=true", ["bank"]],
  ["a.test&unhealthy=true", []],
  ["0%25", ["bank"]],
  ["shop&after=a-shop", ["shop"]],
  ["shop&quick=true", ["shop", "a-shop"]],
  ["_", []],
  ["'", []],
])("a search for %j finds %j", async (text, ids) => {
  expect((await read<AppSearch>("read", `search?q=${text}`)).apps.map(({ id }) => id)).toEqual(ids);
});

test("a search result has the app's machine counts and the matching hostname first", async () => {
  const shop = {
    id: "shop",
    name: "Shop",
    hostnames: ["www.test", "*.xn--bcher-kva.example", "a.test"],
    machines: 2,
    started: 1,
    serving: 1,
  };
  expect(await read("read", "search?q=www.test&limit=1")).toEqual({ apps: [shop], has_more: true });
});

test("the pages of unhealthy apps name each app's problem", async () => {
  expect(await read("read", "search?unhealthy=true&limit=1")).toMatchObject({
    apps: [{ id: "a-shop", problem: "errors" }],
    next: "a-shop",
  });
  expect(await read("read", "search?unhealthy=true&after=a-shop")).toMatchObject({
    apps: [{ id: "bank", problem: "machines" }],
    next: null,
  });
});

test.each([
  ["https://a.test/cart", "shop"],
  ["x.bücher.example", "shop"],
  ["gone.xn--bcher-kva.example", "gone.xn--bcher-kva.example"],
  ["misspelled", undefined],
])("the history of %s is that of the app %s", async (typed, app) => {
  const { changes } = await read<History>("read", `history?app=${encodeURIComponent(typed)}`);
  expect(changes.find(({ kind }) => kind !== "bulk")?.app).toBe(app);
});

test("an app token sees only its own app, without the platform's defaults", async () => {
  expect(await read("app", "whoami")).toMatchObject({ scope: "app", app: "shop", has_auth: true });
  for (const text of ["", "test"]) {
    expect(await read("app", `search?q=${text}`)).toMatchObject({ apps: [{ id: "shop" }] });
  }
  expect(await read("app", "search?q=bank")).toEqual({ apps: [], has_more: false });
  for (const search of ["q=other.example", "unhealthy=true"])
    expect(await read("app", `search?${search}`)).toMatchObject({ apps: [] });
  expect(await read("app", "history?app=a.test")).toMatchObject({ changes: [{ app: "shop" }] });
  expect(await read("app", "history")).toMatchObject({ changes: [{ app: "shop" }] });
  expect(await read("app", "apps/shop/detail")).toMatchObject({
    settings: [{ name: "compression" }],
  });
  expect(await read("read", "apps/shop/detail")).toMatchObject({
    name: "Shop",
    hostnames: [
      { hostname: "*.xn--bcher-kva.example" },
      { hostname: "a.test" },
      { hostname: "www.test" },
    ],
    settings: [{ name: "via" }, { name: "compression" }],
  });
});

test.each<[keyof typeof tokens, string, number]>([
  ["app", "GET /v1/apps/bank/detail", 404],
  ["app", "GET /v1/apps/bank/machines", 404],
  ["app", "GET /v1/apps/bank/traffic", 404],
  ["app", "GET /v1/history?app=bank", 403],
  ["app", "GET /v1/history?app=other.example", 403],
  ["app", "GET /v1/fleet", 403],
  ["app", "GET /v1/explain?url=a.test", 403],
  ["app", "GET /v1/stalls", 403],
  ["app", "GET /v1/quarantine", 403],
  ["read", "GET /v1/apps/bank/machines", 200],
  ["read", "GET /v1/explain?url=a.test&header=a:b", 200],
  ["read", "GET /v1/stalls", 200],
  ["read", "GET /v1/stalls?kind=crash", 200],
  ["read", "GET /v1/stalls?kind=crashes", 400],
  ["read", "GET /v1/apps/none/detail", 404],
  ["read", "GET /v1/apps/settings%2Fshop%2F1/detail", 404],
  ["read", "GET /v1/explain?url=a.test&client=nowhere", 400],
  ["read", "GET /v1/explain?url=ada:sec/ret@a.test", 400],
  ["read", "GET /v1/history?since=14:03", 400],
  ["read", "GET /v1/search?limit=201", 400],
  ["admin", "POST /v1/fleet", 405],
])("with the %s token, %s gets %i", async (scope, line, status) => {
  expect(await call(scope, line)).toMatchObject({ status });
});

test("only a POST with an admin token releases a quarantine entry", async () => {
  expect((await call("read", "POST /v1/quarantine/c1/release")).status).toBe(403);
  expect((await call("admin", "GET /v1/quarantine/c2/release")).status).toBe(405);
  expect((await call("admin", "POST /v1/quarantine/c3/release")).status).toBe(200);
  expect(released).toEqual(["c3"]);
});

test("the overview of a standalone edge lists that edge and its region", async () => {
  expect(await read("read", "fleet")).toMatchObject({
    problems: [],
    edges: [{ node: "dashboard-api", state: "ok" }],
    regions: [{ region: "ams", latitude: 52.3 }],
  });
});

test("patina history prints an app's changes before a time, with their writer", async () => {
  const target = ["--api-addr", `127.0.0.1:${api.port}`, "--token", tokens.read];
  const run = (before: string) => callPatina(["history", "shop", "--before", before, ...target]);
  const { stdout } = await run("1970-01-01T00:02");
  expect(stdout).toMatch(
    /1970-01-01 00:01:00 +w1 +shop +machine shop-1 changed: state started -> stopped/,
  );
  expect(stdout).not.toContain("bank");
  expect((await run("1970-01-01T00:01")).stdout).toBe("");
  expect((await run("soon")).stderr).toContain("--before soon is not a time");
});

test.each([
  ["30m", "2026-03-14T11:30:00.000Z"],
  ["9:05", "2026-03-14T09:05:00.000Z"],
  ["14:03", "2026-03-13T14:03:00.000Z"],
  ["12:30+01:00", "2026-03-14T11:30:00.000Z"],
  ["2026-01-02", "2026-01-02T00:00:00.000Z"],
  ["2026-01-02 03:04:05", "2026-01-02T03:04:05.000Z"],
])("at noon UTC, patina history reads %s as %s", (typed, time) => {
  expect(readTime(typed, Date.parse("2026-03-14T12:00Z"))).toBe(Date.parse(time));
});
