/** Tests which rules are valid, and the precedence of deep wildcards and listeners. */
import { expect, test } from "vitest";
import { AppRules } from "./app-rules.ts";
import { type Arrival, RuleRequest } from "./rule-request.ts";
import { RULE_SETTINGS } from "./rule-settings.ts";

test.each([
  ...["Host", "x-forwarded-user", "X_Real_IP", "Client_Cert", "fly-client-ip", "patina-route"].map(
    (name) => ({ add_request_headers: { [name]: "x" } }),
  ),
  { request_headers: { a: "x\r\nb: y" } },
  { add_request_headers: { a: null } },
  { response_headers: { vary: null } },
  { add_response_headers: { "content-encoding": "gzip" } },
  { add_response_headers: { "fly-replay": "app=b" } },
  { upstream_host: "" },
  { upstream_host: "a.test,1;app=b" },
  { replace_path: "/a", strip_prefix: true },
  { replace_path: "/a", redirect: { host: "b.test" } },
  { response_timeout_ms: 500, respond: {} },
  { response_timeout_ms: 30 },
  ...[[], {}, { address: "0.0.0.0" }, { address: "10.0.0.0/8" }, { port: 0 }].map((listeners) => ({
    listeners,
  })),
  { hostnames: "*" },
  { hostnames: `**.${"a.".repeat(10)}test` },
  { to: { app: "b", respond: {} } },
])("the rule %j is invalid", (rule) => {
  expect(RULE_SETTINGS.routes.read([rule])).toBeUndefined();
});

test("an app's split cannot have a fixed share, because earlier releases would ignore it", () => {
  const problem = RULE_SETTINGS.split.locate?.({ to: [{}, { respond: {} }] });
  expect(problem?.allowed).toContain("move this split to a rule");
});

test.each([
  ["a.eu.x.test", 4],
  ["b.eu.x.test", 3],
  ["a.b.eu.x.test", 2],
  ["eu.x.test", 1],
  ["x.test", 0],
  ["ax.test", 0],
])("%s matches rule %i, because the hostname ranks above the path", (host, rule) => {
  const names = ["**.x.test", ["**.test.invalid", "**.eu.x.test"], "*.eu.x.test", "a.eu.x.test"];
  const rules = [{ match: { path: "/" } }, ...names.map((hostnames) => ({ hostnames }))];
  expect(outcomeOf(rules, host, HTTP)).toMatchObject({ rule });
});

test("listeners rank below the path, so they do not open a blocked path", () => {
  const listeners = { scheme: "http" };
  expect(outcomeOf([{}, { listeners }], "a.test", HTTP)).toMatchObject({ rule: 1 });
  const block = { match: { path: "/" }, respond: {} };
  expect(outcomeOf([{ listeners }, block], "a.test", HTTP)).toMatchObject({ rule: 1 });
});

test("a rule with listeners does not hide a later rule from other listeners", () => {
  expect(outcomeOf([{ listeners: { port: 81 } }, {}], "a.test", HTTP)).toMatchObject({ rule: 1 });
});

test("if the connection's address is unknown, only the blocking rules with listeners match", () => {
  const listeners = { port: 81 };
  expect(outcomeOf([{ listeners }, { listeners, respond: {} }], "a.test", null)).toMatchObject({
    rule: 1,
  });
});

const HTTP: Arrival = { scheme: "http", address: "192.0.2.1", port: 80 };

function outcomeOf(written: readonly object[], host: string, arrival: Arrival | null) {
  const facts = {
    method: "GET",
    target: "/",
    scheme: "http",
    clientAddress: "",
    headerValues: () => [],
  };
  const rules = new AppRules(RULE_SETTINGS.routes.read(written) ?? []);
  return rules.apply(new RuleRequest({ ...facts, host, arrival }));
}
