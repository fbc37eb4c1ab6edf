/** Checks `compareProtection` against the responses of a real edge, for every pair of some random settings. */
import { hashSync } from "bcryptjs";
import * as fc from "fast-check";
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { answererOf, TestEdge, type TestRequest } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";
import { compareProtection } from "./protection-changes.ts";
import { APP_SETTINGS } from "./settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const [ANN = "", BOB = ""] = ["ann", "bob"].map((name) => `${name}:${hashSync(name, 4)}`);
const prefix = (path: string) => ({ match: { path_prefix: path } });
const BLOCK = { ...prefix("/admin"), respond: { status: 403 } };
const ASK_GATE = { app: "gate", path: "/open" };

/** The app `gate` admits only `/open`, and the app `b` sends all its requests to `a`. */
const VALUES: Readonly<Record<string, readonly unknown[]>> = {
  basic_auth: [[ANN], [BOB], [ANN, BOB]],
  forward_auth: [ASK_GATE, { ...ASK_GATE, path: "/shut" }],
  auth_paths: [["/admin"], ["/admin/help"], ["/admin", "/open"]],
  auth_public_paths: [[], ["/admin/help"], ["/admin"]],
  auth_skip_networks: [[], ["10.0.0.1"], ["10.0.0.0/8"]],
  ip_allow: [["10.0.0.1"], ["10.0.0.0/8"], ["0.0.0.0/0"]],
  ip_deny: [[], ["10.0.0.1"], ["10.0.0.0/8"]],
  route_from: [["b"], ["*"], ["c"]],
  split: [{ to: { app: "gate" } }, { to: [{}, { app: "gate", weight: 0 }] }],
  routes: [
    [BLOCK],
    [BLOCK, prefix("/admin/help")],
    [BLOCK, { hostnames: ["a.test"] }],
    [{ ...prefix("/admin"), to: { app: "gate" } }],
    [{ ...prefix("/admin"), to: { app: "gate" }, replace_path: "/open" }],
    [{ ...prefix("/admin"), redirect: { path: "/admin/help" } }],
    [{ ...prefix("/admin"), to: [{}, { version: "v1", weight: 0 }] }],
  ],
};

const MACHINES = ["a", "b", "gate"];
/** A rule's own response has no error code. */
const REFUSALS = ["", "AUTH_REQUIRED", "AUTH_UNAVAILABLE", "IP_DENIED", "RULE_FORBIDDEN"];
const REQUESTS = ["/", "/open", "/admin", "/admin/help"].flatMap((path) =>
  ["10.0.0.1", "10.0.0.2", "192.0.2.1"].flatMap((address) =>
    [
      ["a.test", "eve"],
      ["a.test", "ann"],
      ["a.test", "bob"],
      ["b.test", "ann"],
    ].map(([host = "", user]): [string, TestRequest] => {
      const authorization = `Basic ${btoa(`${user}:${user}`)}`;
      return [path, { host, headers: { "x-forwarded-for": address, authorization } }];
    }),
  ),
);

test.each([
  ["no defaults", {}],
  ["default rules", { basic_auth: [ANN], ip_deny: ["10.0.0.1"], routes: [BLOCK] }],
])("with %s, every change that admits a refused request is reported", async (_name, written) => {
  const { settings: defaults } = APP_SETTINGS.read(written);
  const edge = await TestEdge.start(stack, {
    trusted_proxies: ["127.0.0.1"],
    app_defaults: defaults,
  });
  for (const app of MACHINES)
    await edge.machine(app, (_request, response) => response.end(), { app });
  const open = { auth_skip_networks: ["0.0.0.0/0"], ip_deny: [] };
  const gateRules = [{ respond: { status: 403 } }, prefix("/open")];
  edge.apply([
    settingsRow({ ...open, routes: [{ to: { app: "a" } }] }, "b"),
    settingsRow({ ...open, routes: gateRules, route_from: ["a"], auth_from: ["a"] }, "gate"),
  ]);
  const versions = [];
  for (const settings of await generateVersions()) {
    edge.apply([settingsRow(settings)]);
    const results = [];
    for (const request of REQUESTS) results.push(answererOf(await edge.ask(...request)));
    expect(results.filter((one) => !MACHINES.includes(one) && !REFUSALS.includes(one))).toEqual([]);
    versions.push({ settings, isAdmitted: results.map((one) => MACHINES.includes(one)) });
  }
  let openings = 0;
  for (const before of versions) {
    for (const after of versions) {
      const at = after.isAdmitted.findIndex((isNow, index) => isNow && !before.isAdmitted[index]);
      if (at < 0) continue;
      openings += 1;
      const example = JSON.stringify([before.settings, after.settings, REQUESTS[at]]);
      const context = { defaults, appId: "a" };
      expect(
        compareProtection(before.settings, after.settings, context).weakened,
        example,
      ).not.toEqual([]);
      expect(
        compareProtection(after.settings, before.settings, context).tightened,
        example,
      ).not.toEqual([]);
    }
  }
  expect(openings).toBeGreaterThan(versions.length);
});

/** Returns random settings, each followed by all values of one of them, so that many pairs differ only there. */
async function generateVersions(): Promise<Record<string, unknown>[]> {
  const names = Object.keys(VALUES);
  const rarely = (name: string) =>
    fc.oneof({ arbitrary: fc.constant(null), weight: 3 }, fc.constantFrom(...(VALUES[name] ?? [])));
  const bases = await fc.sample(
    fc.record(Object.fromEntries(names.map((name) => [name, rarely(name)]))),
    {
      seed: 1,
      numRuns: names.length * roundsOf("PATINA_PROTECTION_ROUNDS", { usual: 1, full: 6 }),
    },
  );
  return bases.flatMap((base, at) => {
    const name = names[at % names.length] ?? "";
    const auth = name.startsWith("auth_") ? { basic_auth: [ANN] } : {};
    return [null, ...(VALUES[name] ?? [])].map((value) => ({ ...base, ...auth, [name]: value }));
  });
}
