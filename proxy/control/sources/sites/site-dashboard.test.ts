import { expect, test } from "vitest";
import { readDocumentFile } from "../files/document-file.ts";
import { createFilesPolicy } from "../files/files-policy.ts";
import { PassScope } from "../passes/pass-scope.ts";

test.each([
  [{ backends: ["dashboard", 3000] }, "only backend"],
  [{ hostnames: "*.test" }, "without a wildcard"],
  [{ tls: "off" }, "only over HTTPS"],
  [{ redirect_https: "false" }, "only over HTTPS"],
  [{ check: "/" }, "does not work with the dashboard"],
])("a dashboard site with %j is invalid", (fields, text) => {
  expect(read({ hostnames: "admin.test", backends: "dashboard", ...fields }).errors).toEqual([
    expect.stringContaining(text),
  ]);
});

test.each([
  [{ backends: ["api", "dashboard"] }, "only backend"],
  [{ tls: "off" }, "the API is served only over HTTPS"],
])("an API site with %j is invalid", (fields, text) => {
  expect(read({ hostnames: "api.test", backends: "api", ...fields }).errors).toEqual([
    expect.stringContaining(text),
  ]);
});

test("a host whose API requires no token publishes nothing of a dashboard site, but its other sites", async () => {
  const { objects } = read(
    { hostnames: "admin.test", backends: "dashboard" },
    { hostnames: "shop.test", backends: 3000 },
  );
  const all = objects.map(({ declaration, site }) => ({ ...declaration, site }));
  const state = {
    units: null,
    declarations: new Map([["a.json", all]]),
    addresses: new Map(),
    hasGaps: false,
    apps: [],
  };
  const scope = new PassScope({ ...state, keys: new Set(), findClaimed: () => undefined });
  const admission = await createFilesPolicy(undefined).admit({
    ...state,
    scope,
    isUnread: () => false,
  });
  const sites = admission?.admitted.get("a.json")?.map(({ site }) => site);
  expect(sites).toEqual(["shop.test", "shop.test", "shop.test"]);
  expect(admission?.problems).toEqual([
    expect.stringContaining("an edge whose API requires a token"),
  ]);
});

function read(...sites: object[]) {
  return readDocumentFile("a.json", Buffer.from(JSON.stringify({ sites })), "json");
}
