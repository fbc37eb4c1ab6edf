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
    expect(await waitsFor(method, path, { id, scope: "app" })).toBe(waits);
    expect(await waitsFor(method, path, { id, scope: "admin" })).toBe(false);
  },
);

test("an app token's new hostname does not wait on a host that has only restarted", async () => {
  const options = { id: "unknown", scope: "app", state: "unconfirmed" };
  expect(await waitsFor("PUT", "/v1/hostnames/{id}", options)).toBe(false);
});

async function waitsFor(
  method: ApiRoute["method"],
  path: string,
  { id, scope, state = "incomplete" }: { id: string; scope?: string; state?: string },
): Promise<boolean> {
  let hasWaited = false;
  const awaitComplete = () => Promise.resolve(void (hasWaited = true));
  const store = {
    getObject: (_kind: string, name: string) => Promise.resolve(name === "stored" ? {} : null),
    listObjects: (kind: string, { appId }: { appId: string }) =>
      Promise.resolve(kind === "machines" && appId === "referenced" ? [{}] : []),
  };
  const token = scope === undefined ? null : { scope };
  const request = { url: new URL("http://api.test/"), segments: { id }, token };
  const replica = { completeness: { state, awaitComplete }, store };
  await awaitMissingRows({ method, path }, request as never, replica as never);
  return hasWaited;
}
