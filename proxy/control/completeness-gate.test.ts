import { expect, test } from "vitest";
import type { ApiRoute } from "#replica/api/server/route-table.ts";
import { awaitMissingRows } from "./completeness-gate.ts";
import { loadServices } from "./services.ts";

const ROUTES = (await loadServices()).flatMap(({ routes = [] }) => routes);
const OBJECT_REQUESTS = [
  ...["nodes", "apps", "hostnames", "machines"].flatMap((kind) => [
    `GET /v1/${kind}/{id}`,
    `DELETE /v1/${kind}/{id}`,
  ]),
  "PATCH /v1/apps/{id}",
  "POST /v1/apps/{id}/take-over",
  "POST /v1/hostnames/{id}/take-over",
  "POST /v1/machines/{id}/cordon",
  "POST /v1/machines/{id}/uncordon",
  "POST /v1/machines/{id}/drain",
];

test("on an incomplete host, exactly the routes that read the cluster's rows wait", async () => {
  const waiting: string[] = [];
  for (const { method, path } of ROUTES)
    if (await waitsFor(method, path, { id: "unknown" })) waiting.push(`${method} ${path}`);
  expect(new Set(waiting)).toEqual(
    new Set([
      ...["nodes", "apps", "hostnames", "machines"].map((kind) => `GET /v1/${kind}`),
      ...OBJECT_REQUESTS,
      "GET /v1/apps/{id}/suspension",
      ...["suspend", "resume", "remove"].map((action) => `POST /v1/apps/{id}/${action}`),
      ...["drain", "resume"].map((action) => `POST /v1/hosts/{name}/${action}`),
      "POST /v1/drains",
      "POST /v1/lookups",
      "GET /v1/sets/{name}",
      "DELETE /v1/dry-run/machines/{id}",
      ...["", "/dry-run"].flatMap((prefix) => [
        `PATCH /v1${prefix}/sets/{name}`,
        `DELETE /v1${prefix}/sets/{name}/{kind}/{id}`,
      ]),
      "GET /v1/blocklist",
      "GET /v1/grants",
      "GET /v1/grants/approvals",
      "GET /v1/grants/hosts/{name}/requests",
      "DELETE /v1/grants/hosts/{name}",
      "DELETE /v1/grants/hosts/{name}/approvals/{app}",
      "DELETE /v1/grants/pools/{name}",
      "GET /v1/certificates",
      "GET /v1/certificates/{hostname}",
      "GET /v1/certificates/-/root",
      "DELETE /v1/certificates/{hostname}",
      "POST /v1/certificates/{hostname}/renew",
      "POST /v1/certificates/-/reseal",
    ]),
  );
});

test.each(OBJECT_REQUESTS)("%s does not wait for an object that the host has", async (line) => {
  const [method, path] = line.split(" ") as [ApiRoute["method"], string];
  expect(await waitsFor(method, path, { id: "stored" })).toBe(false);
});

test.each([
  ["DELETE", "/v1/tokens/{name}", "leaked", false],
  ["PATCH", "/v1/apps/{id}", "referenced", false],
  ["PATCH", "/v1/apps/{id}", "unknown", true],
  ["DELETE", "/v1/apps/{id}", "referenced", true],
  ["PATCH", "/v1/blocklist", "", false],
  ["GET", "/v1/blocklist", "", true],
  ["PUT", "/v1/certificates/{hostname}", "shop.test", false],
  ["POST", "/v1/certificates/-/reseal", "", true],
] as const)("on an incomplete host, %s %s for %j waits: %s", async (method, path, id, waits) => {
  expect(await waitsFor(method, path, { id })).toBe(waits);
});

test.each([
  ["PUT", "/v1/hostnames/{id}", "unknown", true],
  ["PUT", "/v1/hostnames/{id}", "stored", true],
  ["DELETE", "/v1/hostnames/{id}", "stored", true],
  ["PUT", "/v1/apps/{id}", "stored", true],
  ["PATCH", "/v1/apps/{id}", "referenced", true],
  ["GET", "/v1/hostnames/{id}", "stored", false],
  ["PUT", "/v1/machines/{id}", "unknown", false],
] as const)(
  "on an incomplete host, an app token's %s %s for %j waits: %s",
  async (method, path, id, waits) => {
    expect(await waitsFor(method, path, { id, token: { scope: "app" } })).toBe(waits);
    expect(await waitsFor(method, path, { id, token: { scope: "admin" } })).toBe(false);
  },
);

test.each([
  ["PUT", "/v1/hostnames/{id}", true, true],
  ["DELETE", "/v1/hostnames/{id}", true, true],
  ["GET", "/v1/hostnames/{id}", true, false],
  ["PUT", "/v1/apps/{id}", true, false],
  ["PUT", "/v1/hostnames/{id}", false, false],
] as const)(
  "before the first sync after a restart, %s %s by a token with custom_domains = %s waits: %s",
  async (method, path, custom_domains, waits) => {
    const token = { scope: "app", custom_domains };
    expect(await waitsFor(method, path, { id: "stored", token, state: "unconfirmed" })).toBe(waits);
  },
);

async function waitsFor(
  method: ApiRoute["method"],
  path: string,
  { id, token, state = "incomplete" }: { id: string; token?: object; state?: string },
): Promise<boolean> {
  let hasWaited = false;
  const awaitComplete = () => Promise.resolve(void (hasWaited = true));
  const store = {
    getObject: (_kind: string, name: string) => Promise.resolve(name === "stored" ? {} : null),
    listObjects: (kind: string, { appId }: { appId: string }) =>
      Promise.resolve(kind === "machines" && appId === "referenced" ? [{}] : []),
  };
  const request = { url: new URL("http://api.test/"), segments: { id }, token };
  const replica = { completeness: { state, awaitComplete }, store };
  const route = ROUTES.find((one) => one.method === method && one.path === path);
  if (route === undefined) throw new Error(`there is no route ${method} ${path}`);
  await awaitMissingRows(route, request as never, replica as never);
  return hasWaited;
}
