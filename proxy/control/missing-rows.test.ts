import { expect, test } from "vitest";
import type { ApiRoute } from "../../replica/api/server/route-table.ts";
import { awaitMissingRows } from "./missing-rows.ts";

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
  await awaitMissingRows({ method, path }, request as never, replica as never);
  return hasWaited;
}
