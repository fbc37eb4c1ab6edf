import { expect, test } from "vitest";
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
  let hasWaited = false;
  const awaitComplete = () => Promise.resolve(void (hasWaited = true));
  const store = {
    getObject: () => Promise.resolve(null),
    listObjects: (kind: string, { appId }: { appId: string }) =>
      Promise.resolve(kind === "machines" && appId === "referenced" ? [{}] : []),
  };
  const request = { url: new URL("http://api.test/"), segments: { id } };
  const replica = { completeness: { state: "incomplete", awaitComplete }, store };
  await awaitMissingRows({ method, path }, request as never, replica as never);
  expect(hasWaited).toBe(waits);
});
