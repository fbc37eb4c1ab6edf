/** Tests DNS-01 against BIND, from which Pebble reads the records. */
import { readFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { needs } from "../../../../../tests/support/peer-tests.ts";
import { useIssuers } from "../issuer-fixture.ts";
import { type Pebble, startPebble } from "../pebble-fixture.ts";
import { type Bind, startBind } from "./bind-fixture.ts";
import { Rfc2136 } from "./rfc2136.ts";

const { ports, issuerWith } = useIssuers();
const ZONES = {
  "shop.test": [
    "* A 127.0.0.1",
    "_acme-challenge.alias CNAME hop.customer.test.",
    "_acme-challenge.loop CNAME _acme-challenge.loop",
    '_acme-challenge.shared TXT "foreign"',
  ],
  "sub.shop.test": [],
  "tokens.test": [],
  "locked.test": [],
  "customer.test": [
    "_acme-challenge CNAME customer.tokens.test.",
    "_acme-challenge.hostile CNAME x.victim.shop.test.",
    "hop CNAME alias.tokens.test.",
    "www CNAME a.shop.test.",
    '@ CAA 0 issue "ca.test"',
  ],
};

describe("with BIND and Pebble", needs("bind", "pebble"), () => {
  let bind: Bind;
  let pebble: Pebble;
  beforeAll(async () => {
    bind = await startBind(ZONES, { readOnly: ["locked.test", "customer.test"] });
    pebble = await startPebble(ports, { dnsServer: bind.address });
  });
  afterAll(() => Promise.all([pebble.stop(), bind.stop()]));

  /** Returns an issuer whose provider has all zones except the customer's. */
  function platformWith(provider: object = {}, keys: object = {}) {
    const zones = ["shop.test", "tokens.test", "locked.test"];
    const dns_providers = [{ ...bind.provider, zones, ...provider }];
    return issuerWith({ ...pebble.config, dns_providers, ...keys });
  }

  function withSecret(secret: string, fields: object = {}) {
    vi.stubEnv("TEST_TSIG_SECRET", secret);
    onTestFinished(() => void vi.unstubAllEnvs());
    return { secret_file: undefined, secret_env: "TEST_TSIG_SECRET", ...fields };
  }

  function base64Secret(): string {
    return /secret "(.*)"/.exec(readFileSync(bind.provider.secret_file, "utf8"))?.[1] ?? "";
  }

  test.each([
    ["a wildcard", "*.apps.shop.test", "_acme-challenge.apps.shop.test"],
    ["a name without an address", "nas.tokens.test", "_acme-challenge.nas.tokens.test"],
    ["a name in a child zone", "a.sub.shop.test", "_acme-challenge.a.sub.shop.test"],
    ["a chain of CNAMEs", "alias.shop.test", "alias.tokens.test"],
    ["a customer's wildcard with a CNAME", "*.customer.test", "customer.tokens.test"],
  ])("%s gets a certificate, and leaves no record", async (_, hostname, record) => {
    const { order, leafOf, checkDns } = platformWith({}, { check_dns: true });
    expect((await checkDns(hostname)).problem).toBeNull();
    expect(await order(hostname)).toEqual({ kind: "issued" });
    expect((await leafOf(hostname)).subjectAltName).toBe(`DNS:${hostname}`);
    expect(await bind.txt(record)).toEqual([]);
  });

  test("concurrent orders of a name and its wildcard keep the record's other values", async () => {
    const { order } = platformWith();
    // Both orders must use one account.
    await order("first.shop.test");
    const results = await Promise.all([order("shared.shop.test"), order("*.shared.shop.test")]);
    expect(results).toEqual([{ kind: "issued" }, { kind: "issued" }]);
    expect(await bind.txt("_acme-challenge.shared.shop.test")).toEqual(["foreign"]);
  });

  test("the provider with the closest zone is used, with a secret from the environment", async () => {
    const near = { ...bind.provider, zones: ["near.shop.test"] };
    const dns_providers = [
      { ...bind.provider, zones: ["shop.test"], key_name: "unknown" },
      { ...near, ...withSecret(base64Secret(), { key_name: "patina." }) },
    ];
    const { order, logged, writes } = issuerWith({ ...pebble.config, dns_providers });
    expect(await order("*.near.shop.test")).toEqual({ kind: "issued" });
    expect(await order("*.far.shop.test")).toMatchObject({
      reason: expect.stringContaining("BADKEY"),
    });
    expect(JSON.stringify([logged, writes])).not.toContain(base64Secret());
  });

  test.each([
    [
      "a wrong secret",
      "a.shop.test",
      () => withSecret("d3Jvbmc=", { key_name: "patina" }),
      "BADSIG",
    ],
    ["a zone without updates", "a.locked.test", () => ({}), "REFUSED; allow the key"],
    ["a closed port", "a.shop.test", () => ({ server: "127.0.0.1:1" }), "failed: ECONNREFUSED"],
  ])("%s is reported, and the order can be resumed", async (_, hostname, fields, reason) => {
    expect(await platformWith(fields()).order(hostname)).toMatchObject({
      cause: "dns-provider",
      reason: expect.stringContaining(reason),
      order: "resumable",
    });
  });

  test("a missing secret places no order, and only the log has its path", async () => {
    const { order, logged } = platformWith({ secret_file: "/missing/tsig.key" });
    const result = await order("a.shop.test");
    expect(result).toMatchObject({
      cause: "dns-secret",
      order: "none",
      reason: expect.stringContaining("the edge edge-1 has"),
    });
    expect([JSON.stringify(result), logged.join()].map((one) => one.includes("/missing"))).toEqual([
      false,
      true,
    ]);
  });

  test.each([
    ["a wildcard without a CNAME", "*.other.customer.test", "in no zone of acme.dns_providers"],
    ["a CNAME below another hostname", "*.hostile.customer.test", "choose another target"],
    ["a loop of CNAMEs", "loop.shop.test", "the DNS lookup failed"],
  ])("%s places no order", async (_, hostname, reason) => {
    const { order, published } = platformWith();
    published.add("victim.shop.test");
    expect(await order(hostname)).toMatchObject({
      reason: expect.stringContaining(reason),
      order: "none",
    });
  });

  test("a record that does not reach the authoritative server is removed without a validation", async () => {
    const primary = await startBind({ "shop.test": [] });
    onTestFinished(() => primary.stop());
    const { startDnsChallenges } = platformWith(primary.provider);
    let nowMs = performance.now();
    const clock = vi.spyOn(performance, "now").mockImplementation(() => (nowMs += 200_000));
    onTestFinished(() => clock.mockRestore());
    const challenges = startDnsChallenges();
    await expect(challenges.add("late.shop.test", "value")).rejects.toThrow(
      "not reached ns.shop.test",
    );
    expect(await primary.txt("_acme-challenge.late.shop.test")).toEqual(["value"]);
    await challenges.remove("late.shop.test");
    expect(await primary.txt("_acme-challenge.late.shop.test")).toEqual([]);
  });

  test("the next process removes the record of a crashed one, but not its own", async () => {
    const { startDnsChallenges } = platformWith();
    await startDnsChallenges().add("crash.shop.test", "old");
    const next = startDnsChallenges();
    await next.add("*.crash.shop.test", "new");
    await next.removeLeftovers();
    expect(await bind.txt("_acme-challenge.crash.shop.test")).toEqual(["new"]);
  });

  test("the watch reads addresses through a CNAME, and the closest CAA record", async () => {
    const { records } = await platformWith().checkDns("www.customer.test", "watch");
    expect(records).toMatchObject({
      unverified: "127.0.0.1",
      caa: expect.stringContaining("ca.test"),
    });
  });
});

test.each([
  ["not base64!", "neither base64"],
  ["c2VjcmV0", "key_name is missing"],
  ['key "k" { algorithm hmac-md5; secret "c2VjcmV0"; };', "algorithm is not one of"],
])("Rfc2136 rejects the secret %s", (secret, message) => {
  expect(() => new Rfc2136({ server: "127.0.0.1" }, secret)).toThrow(message);
});
