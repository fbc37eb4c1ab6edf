import { expect, test } from "vitest";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { declare } from "../declaration.ts";
import { ConfirmedRules } from "./confirmed-rules.ts";
import { listWantedApps, type WantedApp } from "./wanted-apps.ts";

const BLOCK = { match: [{ path_prefix: "/admin" }], respond: { status: 403 } };
const EXCEPTION = { match: [{ path_prefix: "/admin/login" }] };
const PATH = { match: [{ path_prefix: "/api" }], to: [{ service: "site-path:api" }] };
const [ALICE, BOB] = ["alice", "bob"].map(
  (name) => `${name}:$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG`,
);

test.each([
  ["ip_allow", ["10.0.0.1", "10.0.0.2"], ["10.0.0.1"]],
  ["basic_auth", [ALICE, BOB], [ALICE]],
  ["ip_deny", ["10.0.0.1"], ["10.0.0.1", "10.0.0.2"]],
  ["auth_public_paths", ["/up"], undefined],
  ["auth_skip_networks", ["10.0.0.1"], undefined],
  ["auth_paths", ["/admin"], undefined],
  ["auth_paths", ["/admin"], ["/admin", "/api"]],
  ["routes", [PATH], [PATH, BLOCK]],
  ["routes", [PATH], [{ to: [{ app: "gate" }] }]],
  ["routes", [PATH], [{ match: [{ path: "/a" }], redirect: { path: "/login" } }]],
  ["routes", [BLOCK, EXCEPTION], [BLOCK]],
])("changing %s from %j to %j closes the app, and the reverse does not", (name, weak, strict) => {
  const settingsOf = (value: unknown) => ({ basic_auth: [ALICE], [name]: value });
  expect(confirm(settingsOf(weak)).covers(define(settingsOf(strict)))).toBe(false);
  expect(confirm(settingsOf(strict)).covers(define(settingsOf(weak)))).toBe(true);
});

test("moving a block ahead of an exception closes the app, but reordering paths does not", () => {
  const block = { ...BLOCK, match: [{ path_regex: "^/admin" }] };
  const exception = { match: [{ path_regex: "^/admin/login" }] };
  const other = { match: [{ path_prefix: "/v2" }], to: [{ service: "site-path:v2" }] };
  const confirmed = confirm({ routes: [exception, block, PATH, other] });
  expect(confirmed.covers(define({ routes: [block, exception, PATH, other] }))).toBe(false);
  expect(confirmed.covers(define({ routes: [exception, block, other, PATH] }))).toBe(true);
});

test("without a confirmed value, every rule closes the app, but a path does not", () => {
  expect(confirm({}).covers(define({ routes: [BLOCK] }))).toBe(false);
  expect(confirm({}).covers(define({ routes: [PATH] }))).toBe(true);
  const login = { basic_auth: [ALICE] };
  expect(confirm(login, ["auth_public_paths"]).covers(define(login))).toBe(false);
});

test("an app opens when a later response confirms a stricter rule", () => {
  const wide = define({ ip_allow: ["10.0.0.0/8"] });
  const confirmed = confirm({});
  expect(confirmed.covers(wide)).toBe(false);
  confirmed.record(define({ ip_allow: ["10.0.0.1"] }), responseWith([]), []);
  expect(confirmed.covers(wide)).toBe(true);
});

function define(settings: object): WantedApp {
  const app = declare({ kind: "apps", id: "shop", body: { settings } }, APP_SETTINGS);
  if (!app.ok) throw new Error(app.error.join());
  return listWantedApps(new Map([["shop.json", [app.value.declaration]]]))[0]!;
}

/** Returns the state after a member has confirmed these settings, except for those that differ. */
function confirm(settings: object, differing: string[] = []): ConfirmedRules {
  const confirmed = new ConfirmedRules("missing-directory", "files");
  confirmed.record(define(settings), responseWith(differing), []);
  return confirmed;
}

function responseWith(settings: string[]) {
  return { isGranted: true, settings, hostnames: [], cost: 0 };
}
