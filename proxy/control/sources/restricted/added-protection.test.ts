import { expect, test } from "vitest";
import { addsProtection } from "./added-protection.ts";

const BLOCK = { match: [{ path_prefix: "/admin" }], respond: { status: 403 } };
const EXCEPTION = { match: [{ path_prefix: "/admin/login" }] };
const PATH = { match: [{ path_prefix: "/api" }], to: [{ service: "site-path:api" }] };

test.each([
  ["ip_allow", ["10.0.0.1", "10.0.0.2"], ["10.0.0.1"]],
  ["basic_auth", ["a:1", "b:2"], ["a:1"]],
  ["ip_deny", ["10.0.0.1"], ["10.0.0.1", "10.0.0.2"]],
  ["auth_public_paths", ["/up"], undefined],
  ["auth_skip_networks", ["10.0.0.1"], undefined],
  ["auth_paths", ["/admin"], undefined],
  ["auth_paths", ["/admin"], ["/admin", "/api"]],
  ["routes", [PATH], [PATH, BLOCK]],
  ["routes", [PATH], [{ to: [{ app: "gate" }] }]],
  ["routes", [PATH], [{ match: [{ path: "/a" }], redirect: { path: "/login" } }]],
  ["routes", [BLOCK, EXCEPTION], [BLOCK]],
])("changing %s from %j to %j adds protection, and the reverse does not", (path, weak, strict) => {
  expect(addsProtection(path, strict, new Map([[path, weak]]))).toBe(true);
  expect(addsProtection(path, weak, new Map([[path, strict]]))).toBe(false);
});

test("moving a block ahead of an exception adds protection, but reordering paths does not", () => {
  const other = { match: [{ path_prefix: "/v2" }], to: [{ service: "site-path:v2" }] };
  const approved = new Map([["routes", [EXCEPTION, BLOCK, PATH, other]]]);
  expect(addsProtection("routes", [BLOCK, EXCEPTION, PATH, other], approved)).toBe(true);
  expect(addsProtection("routes", [EXCEPTION, BLOCK, other, PATH], approved)).toBe(false);
});

test("without an approved value, every rule adds protection, but a path does not", () => {
  expect(addsProtection("auth_public_paths", undefined, new Map())).toBe(true);
  expect(addsProtection("routes", [BLOCK], new Map())).toBe(true);
  expect(addsProtection("routes", [PATH], new Map())).toBe(false);
});
