import { expect, test } from "vitest";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { readPurgeRequest } from "./purge-request.ts";
import { warningsFor } from "./purge-warnings.ts";

const APPS: Record<string, AppSettings> = {
  shop: {
    routes: [
      { match: [{ path_prefix: "/docs" }], to: [{ app: "docs" }] },
      { match: [{ path_prefix: "/api" }], to: [{ app: "api" }] },
    ],
  },
  docs: { cache: true, route_from: ["shop"] },
  api: { route_from: ["shop"] },
  remote: {},
  canary: { split: { to: [{ app: "docs" }, {}] } },
};
const HOSTNAMES: Record<string, string> = {
  "shop.test": "shop",
  "*.shop.test": "shop",
  "api.test": "api",
};
const directory = {
  settingsOf: (app: string) => Promise.resolve(APPS[app] ?? null),
  appOf: (hostname: string) => Promise.resolve(HOSTNAMES[hostname] ?? null),
};

test.each([
  ["shop", { urls: ["/images/*"] }, "not a wildcard"],
  ["shop", { prefixes: ["/images/*.png"] }, "not a wildcard"],
  ["docs", { tags: ["product-*"] }, "not a wildcard"],
  ["shop", { urls: ["/a,/b"] }, "not a list"],
  ["shop", { prefixes: ["images/a"] }, "hostname images does not lead to shop"],
  ["shop", { urls: ["https://api.test/a"] }, "hostname api.test does not lead to shop"],
  ["shop", { urls: ["https://shop.test/docs/a?b"] }, "purge docs too"],
  ["shop", { prefixes: ["/do"] }, "purge docs too"],
  ["shop", { all: true }, "purge docs too"],
  ["shop", { urls: ["//shop.test/a"] }, "is read as a path"],
  ["remote", { urls: ["https://remote.test/a"] }, "no settings for remote"],
  ["canary", { urls: ["/a"] }, "purge docs too"],
])("a purge of %s with %j has a warning", async (app, body, text) => {
  const warnings = await warningsFor(app, readPurgeRequest(body), directory);
  expect(warnings).toEqual([expect.stringContaining(text)]);
});

test.each([
  ["shop", { urls: ["https://shop.test/a", "www.shop.test/a", "/api/a"], prefixes: ["/images/"] }],
  ["docs", { urls: ["https://shop.test/docs/a"] }],
])("a purge of %s with %j has no warning", async (app, body) => {
  expect(await warningsFor(app, readPurgeRequest(body), directory)).toEqual([]);
});
