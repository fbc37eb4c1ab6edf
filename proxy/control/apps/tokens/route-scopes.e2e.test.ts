/**
 * Records which requests read-only tokens and app tokens can send. The expectation is written by hand,
 * so that a change to a route cannot widen access unnoticed.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { ApiTokens } from "./api-tokens.ts";
import { REPLICA_ROUTES } from "#replica/api/routes/replica-routes.ts";
import { loadServices } from "../../services.ts";

/** Each line has a method, a path and the query parameters that the token may use. */
const BOTH_SCOPES = [
  "GET /v1/apps after app limit",
  "GET /v1/apps/ after app limit",
  "GET /v1/apps/ID",
  "GET /v1/apps/ID/detail",
  "GET /v1/apps/ID/handover",
  "GET /v1/apps/ID/machines after limit",
  "GET /v1/apps/ID/suspension",
  "GET /v1/apps/ID/traffic",
  "GET /v1/certificates after app limit state",
  "GET /v1/certificates/ after app limit state",
  "GET /v1/history app before cursor limit since",
  "GET /v1/hostnames after app limit",
  "GET /v1/hostnames/ after app limit",
  "GET /v1/hostnames/ID",
  "GET /v1/machines after app limit",
  "GET /v1/machines/ after app limit",
  "GET /v1/machines/ID",
  "GET /v1/metrics/apps app",
  "GET /v1/openapi.json",
  "GET /v1/requests after app kind limit status",
  "GET /v1/requests/ after app kind limit status",
  "GET /v1/requests/ID",
  "GET /v1/search after limit q quick unhealthy",
  "GET /v1/sets/ID after",
  "GET /v1/usage after app limit",
  "GET /v1/wait timeout version",
  "GET /v1/whoami",
  "POST /v1/lookups",
];
const ALLOWED = {
  metrics: ["GET /v1/metrics/apps app"],
  read: [
    ...BOTH_SCOPES,
    "GET /v1/blocklist after limit prefix",
    "GET /v1/grants after app limit",
    "GET /v1/grants/ after app limit",
    "GET /v1/certificates/-/root",
    "GET /v1/certificates/ID after limit",
    "GET /v1/explain client header method url",
    "GET /v1/fleet",
    "GET /v1/health failure_status gaps max_queue p99_lag queue_size",
    "GET /v1/nodes after limit",
    "GET /v1/nodes/ after limit",
    "GET /v1/nodes/ID after limit",
    "GET /v1/quarantine after app limit",
    "GET /v1/regions after limit",
    "GET /v1/stalls after kind limit",
    "GET /v1/status",
    "GET /v1/subscriptions/ID from skip_rows",
    "POST /v1/queries timeout",
    "POST /v1/subscriptions from skip_rows",
    "POST /v1/table_stats",
    "POST /v1/updates/ID",
  ],
  app: [
    ...BOTH_SCOPES,
    "DELETE /v1/dry-run/machines/ID checks",
    "DELETE /v1/dry-run/sets/ID/ID/ID checks",
    "DELETE /v1/hostnames/ID",
    "DELETE /v1/machines/ID",
    "DELETE /v1/sets/ID/ID/ID",
    "GET /v1/certificates/ID",
    "PATCH /v1/apps/ID",
    "PATCH /v1/dry-run/sets/ID checks",
    "PATCH /v1/sets/ID",
    "POST /v1/apps/ID/deploy timeout",
    "POST /v1/apps/ID/purge timeout wait",
    "POST /v1/certificates/ID/renew",
    "POST /v1/drains timeout",
    "POST /v1/machines/ID/cordon",
    "POST /v1/machines/ID/drain timeout",
    "POST /v1/machines/ID/uncordon",
    "PUT /v1/apps/ID strict",
    "PUT /v1/dry-run/apps/ID checks strict",
    "PUT /v1/dry-run/hostnames/ID checks strict",
    "PUT /v1/dry-run/machines/ID checks strict",
    "PUT /v1/hostnames/ID strict",
    "PUT /v1/machines/ID strict",
  ],
};
/** Paths that only admin tokens can reach, and paths that do not exist. */
const OTHER_PATHS = [
  "/v1/apps/ID/remove",
  "/v1/apps/ID/resume",
  "/v1/apps/ID/suspend",
  "/v1/apps/ID/take-over",
  "/v1/certificates/-/reseal",
  "/v1/grants/approvals",
  "/v1/grants/hosts/ID",
  "/v1/grants/hosts/ID/approvals/ID",
  "/v1/grants/hosts/ID/requests",
  "/v1/grants/pools/ID",
  "/v1/hostnames/ID/take-over",
  "/v1/hosts/ID/drain",
  "/v1/hosts/ID/resume",
  "/v1/quarantine/ID/release",
  "/v1/tokens",
  "/v1/tokens/-/confirm",
  "/v1/tokens/ID",
  "/v1/tokens/ID/history",
  "/v1/transactions",
  "/v1/apps/ID/",
  "/v1/machines//cordon",
  "/v1/status/",
  "/v1/subscriptions/",
  "/v1/unlisted",
];
const LISTED = [...ALLOWED.read, ...ALLOWED.app].map((line) => line.split(" "));
const PATHS = new Set([...LISTED.map(([, path]) => path!), ...OTHER_PATHS]);
const PARAMETERS = [
  ...new Set([...LISTED.flatMap((words) => words.slice(2)), "take_over", "source", "discard"]),
].toSorted();

const directory = mkdtempSync(join(tmpdir(), "patina-route-scopes-"));
const secrets = { admin: "", read: "", metrics: "", app: "" };
let api: ApiFixture;

beforeAll(async () => {
  const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
  const tokens = await ApiTokens.open(join(directory, "tokens"), log);
  api = await ApiFixture.start({ server: { bearerToken: "root", tokens }, httpVersion: 2 });
  for (const scope of ["admin", "read", "metrics", "app"] as const) {
    const body = { name: scope, scope, ...(scope === "app" && { app: "shop" }) };
    const headers = { authorization: "Bearer root", "content-type": "application/json" };
    const { text } = await api.call({ method: "POST", path: "/v1/tokens", headers, body });
    secrets[scope] = (JSON.parse(text) as { token: string }).token;
  }
});

afterAll(async () => {
  await api.stop();
  rmSync(directory, { recursive: true });
});

test.each(["read", "metrics", "app"] as const)(
  "a token with the scope %s reaches exactly the recorded routes and parameters",
  async (scope) => {
    const reached: string[] = [];
    for (const path of PATHS) {
      for (const method of ["GET", "PUT", "POST", "PATCH", "DELETE", "OPTIONS"]) {
        if (!(await isReached(scope, method, path))) continue;
        const results = await Promise.all(
          PARAMETERS.map((name) => isReached(scope, method, `${path}?${name}=`)),
        );
        reached.push([method, path, ...PARAMETERS.filter((_, at) => results[at])].join(" "));
      }
    }
    expect(reached.toSorted()).toEqual(ALLOWED[scope].toSorted());
  },
);

test("a token with the scope admin reaches every path", async () => {
  for (const path of PATHS) expect(await isReached("admin", "POST", `${path}?any=`)).toBe(true);
});

test("the recorded paths include those of all routes", async () => {
  const services = await loadServices();
  const routes = [...REPLICA_ROUTES, ...services.flatMap((service) => service.routes ?? [])];
  const paths = routes.map(({ path }) => path.replaceAll(/\{\w+\}/g, "ID"));
  expect(paths.filter((path) => !PATHS.has(path))).toEqual([]);
});

/** Returns whether a request passes the scope check, even if its handler then rejects it. */
async function isReached(
  scope: keyof typeof secrets,
  method: string,
  path: string,
): Promise<boolean> {
  const headers = { authorization: `Bearer ${secrets[scope]}` };
  const { status, text } = await api.call({ method, path, headers });
  expect(status).not.toBe(401);
  return !(status === 403 && text.includes("a token with the scope"));
}
