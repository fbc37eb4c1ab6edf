/** Tests DNS-01 against BIND, from which Pebble reads the records. */
import { readFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import timers, { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { needs } from "#tests/support/peer-tests.ts";
import { useIssuers } from "../issuer-fixture.ts";
import { type Pebble, startPebble } from "../pebble-fixture.ts";
import { type Bind, startBind } from "./bind-fixture.ts";
import { Rfc2136 } from "./rfc2136.ts";

const { ports, served, issuerWith } = useIssuers();
const ZONES = {
  "shop.test": [
    "* A 127.0.0.1",
    "*.apps A 127.0.0.1",
    "own A 127.0.0.1",
    "away A 192.0.2.1",
    "acme-dns A 127.0.0.1",
    "_acme-challenge.acme-dns CNAME elsewhere.customer.test.",
    "_acme-challenge.alias CNAME hop.customer.test.",
    "_acme-challenge.loop CNAME _acme-challenge.loop",
    '_acme-challenge.shared TXT "foreign"',
  ],
  "sub.shop.test": [],
  "tokens.test": [],
  "locked.test": ["www A 127.0.0.1"],
  "dynamic.test": [
    "* CNAME home.customer.test.",
    "nas A 192.0.2.1",
    "_acme-challenge.real CNAME real.tokens.test.",
    "_acme-challenge.same CNAME home.customer.test.",
  ],
  "_acme-challenge.zone.customer.test": [],
  "customer.test": [
    "_acme-challenge CNAME customer.tokens.test.",
    "_acme-challenge.hostile CNAME x.victim.shop.test.",
    "_acme-challenge.sibling CNAME sibling.shop.test.",
    "_acme-challenge.safe CNAME _safe.shop.test.",
    "*.pointed CNAME pointed.shop.test.",
    "home A 127.0.0.1",
    "hop CNAME alias.tokens.test.",
    "www CNAME a.shop.test.",
    "typo CNAME a.shop.test",
    "old CNAME away.shop.test.",
    '@ CAA 0 issue "ca.test"',
  ],
};

describe("with BIND and Pebble", needs("bind", "pebble"), () => {
  let bind: Bind;
  let pebble: Pebble;
  beforeAll(() => {
    // Pebble does not cache records, so the wait for a TTL can be short.
    const wait = timers.setTimeout;
    const spy = vi.spyOn(timers, "setTimeout");
    spy.mockImplementation((ms = 0, value, options) => wait(Math.min(ms, 500), value, options));
    syncBuiltinESMExports();
    return () => {
      spy.mockRestore();
      syncBuiltinESMExports();
    };
  });
  beforeAll(async () => {
    bind = await startBind(ZONES, { readOnly: ["locked.test", "customer.test"] });
    pebble = await startPebble(ports, { dnsServer: bind.address });
  });
  afterAll(() => Promise.all([pebble.stop(), bind.stop()]));

  /** Returns an issuer whose provider has all zones except the customer's. */
  function platformWith(provider: object = {}, keys: object = {}) {
    const zones = [
      "shop.test",
      "tokens.test",
      "locked.test",
      "dynamic.test",
      "_acme-challenge.zone.customer.test",
    ];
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
    ["a wildcard with a wildcard CNAME", "*.dynamic.test", "_acme-challenge.dynamic.test"],
    ["a name next to a wildcard CNAME", "nas.dynamic.test", "_acme-challenge.nas.dynamic.test"],
    ["a challenge with its own zone", "*.zone.customer.test", "_acme-challenge.zone.customer.test"],
  ])("%s gets a certificate, and leaves no record", async (_, hostname, record) => {
    const { order, leafOf, checkDns } = platformWith({}, { check_dns: true });
    expect((await checkDns(hostname)).problem).toBeNull();
    expect(await order(hostname)).toEqual({ kind: "issued" });
    expect((await leafOf(hostname)).subjectAltName).toBe(`DNS:${hostname}`);
    expect(await bind.txt(record)).toEqual([]);
  });

  test.each([
    ["own.shop.test", "_acme-challenge.own.shop.test"],
    ["dynamic.test", "_acme-challenge.dynamic.test"],
    ["*.real.dynamic.test", "real.tokens.test"],
    ["*.safe.customer.test", "_safe.shop.test"],
  ])("the record of %s is located at %s", async (hostname, name) => {
    const { startDnsChallenges, published } = platformWith();
    published.add("*.shop.test");
    expect(await startDnsChallenges().locate(hostname)).toBe(name);
  });

  test.each(["covered.shop.test", "a.b.shop.test", "covered.dynamic.test"])(
    "%s, which has its address from a wildcard, gets a certificate without a TXT record",
    async (hostname) => {
      const add = vi.spyOn(Rfc2136.prototype, "add");
      onTestFinished(() => add.mockRestore());
      const { order, checkDns } = platformWith({}, { check_dns: true });
      expect((await checkDns(hostname)).problem).toBeNull();
      expect(await order(hostname)).toEqual({ kind: "issued" });
      expect(add).not.toHaveBeenCalled();
    },
  );

  test("a record that hides a wildcard is created only if the renewal is failing and the certificate expires soon", async () => {
    const { order, store, leafOf, startDnsChallenges } = platformWith();
    const locate = () => startDnsChallenges().locate("late.shop.test");
    await order("late.shop.test");
    // Pebble could reuse the first account's authorization, and then the order would succeed.
    const other = platformWith();
    served.clear();
    const { reason } = { reason: "", ...(await other.order("late.shop.test")) };
    expect(reason).toMatch(/add an A, AAAA or CNAME record for late\.shop\.test; http-01 failed/);
    await store.setStatus("late.shop.test", { state: "failed", reason });
    await expect(locate()).rejects.toThrow("would hide");
    const { validToDate } = await leafOf("late.shop.test");
    const clock = vi.spyOn(Date, "now").mockReturnValue(validToDate.getTime() - 86_400_000);
    onTestFinished(() => clock.mockRestore());
    expect(await locate()).toBe("_acme-challenge.late.shop.test");
    await store.setStatus("late.shop.test", { state: "active", reason: "" });
    await expect(locate()).rejects.toThrow("would hide");
  });

  test.each([
    ["a missing secret", "own.shop.test", { secret_file: "/missing/tsig.key" }, true],
    ["a zone without updates", "www.locked.test", {}, true],
    ["a CNAME to another service", "acme-dns.shop.test", {}, false],
  ])("with %s, the same order uses HTTP-01", async (_, hostname, fields, isLogged) => {
    const { order, checkDns, logged } = platformWith(fields, { check_dns: true });
    expect((await checkDns(hostname)).problem).toBeNull();
    expect(await order(hostname)).toEqual({ kind: "issued" });
    expect(logged.join().includes("acme-dns-bypassed")).toBe(isLogged);
  });

  test("a name that points elsewhere does not fall back to HTTP-01", async () => {
    const { order } = platformWith({ secret_file: "/missing/tsig.key" }, { check_dns: true });
    expect(await order("away.shop.test")).toMatchObject({ cause: "dns-secret", order: "none" });
  });

  test("a wildcard is validated only after a cached copy of its name's record has expired", async () => {
    const { startDnsChallenges, published } = platformWith();
    published.add("pair.tokens.test").add("*.pair.tokens.test");
    const waits = () => vi.mocked(sleep).mock.calls.map(([ms]) => ms);
    vi.mocked(sleep).mockClear();
    await startDnsChallenges().add("*.single.tokens.test", "value");
    expect(waits()).not.toContain(6_000);
    await startDnsChallenges().add("*.pair.tokens.test", "value");
    expect(waits()).toContain(6_000);
  });

  test("concurrent orders of a name and its wildcard keep the record's other values", async () => {
    const { order } = platformWith();
    // Both orders must use one account.
    await order("first.tokens.test");
    const results = await Promise.all([order("shared.shop.test"), order("*.shared.shop.test")]);
    expect(results).toEqual([{ kind: "issued" }, { kind: "issued" }]);
    expect(await bind.txt("_acme-challenge.shared.shop.test")).toEqual(["foreign"]);
  });

  test("the provider with the closest zone is used, with a secret from the environment", async () => {
    const near = { ...bind.provider, zones: ["near.tokens.test"] };
    const dns_providers = [
      { ...bind.provider, zones: ["tokens.test"], key_name: "unknown" },
      { ...near, ...withSecret(base64Secret(), { key_name: "patina." }) },
    ];
    const { order, logged, writes } = issuerWith({ ...pebble.config, dns_providers });
    expect(await order("*.near.tokens.test")).toEqual({ kind: "issued" });
    expect(await order("*.far.tokens.test")).toMatchObject({
      reason: expect.stringContaining("BADKEY"),
    });
    expect(JSON.stringify([logged, writes])).not.toContain(base64Secret());
  });

  test.each([
    [
      "a wrong secret",
      "a.tokens.test",
      () => withSecret("d3Jvbmc=", { key_name: "patina" }),
      "BADSIG",
    ],
    ["a zone without updates", "a.locked.test", () => ({}), "REFUSED; allow the key"],
    ["a closed port", "a.tokens.test", () => ({ server: "127.0.0.1:1" }), "failed: ECONNREFUSED"],
  ])("%s is reported, and the order can be resumed", async (_, hostname, fields, reason) => {
    expect(await platformWith(fields()).order(hostname)).toMatchObject({
      cause: "dns-provider",
      reason: expect.stringContaining(reason),
      order: "resumable",
    });
  });

  test("a missing secret places no order, and only the log has its path", async () => {
    const { order, logged } = platformWith({ secret_file: "/missing/tsig.key" });
    const result = await order("a.tokens.test");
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
    ["a CNAME to a name of a wildcard site", "*.sibling.customer.test", "choose another target"],
    ["a wildcard CNAME to a covered name", "*.pointed.customer.test", "choose another target"],
    ["a real CNAME with the wildcard's target", "*.same.dynamic.test", "at home.customer.test"],
    ["a wildcard without its own DNS record", "*.covered.shop.test", "add an A, AAAA or CNAME"],
    ["a loop of CNAMEs", "loop.shop.test", "the DNS lookup failed"],
  ])("%s places no order", async (_, hostname, reason) => {
    const { order, published } = platformWith();
    published.add(hostname.includes("sibling") ? "*.shop.test" : "victim.shop.test");
    expect(await order(hostname)).toMatchObject({
      reason: expect.stringContaining(reason),
      order: "none",
    });
  });

  test("a record that does not reach the authoritative server is removed without a validation", async () => {
    const primary = await startBind({ "tokens.test": [] });
    onTestFinished(() => primary.stop());
    const { startDnsChallenges } = platformWith(primary.provider);
    let nowMs = performance.now();
    const clock = vi.spyOn(performance, "now").mockImplementation(() => (nowMs += 200_000));
    onTestFinished(() => clock.mockRestore());
    const challenges = startDnsChallenges();
    await expect(challenges.add("late.tokens.test", "value")).rejects.toThrow(
      "not reached ns.tokens.test",
    );
    expect(await primary.txt("_acme-challenge.late.tokens.test")).toEqual(["value"]);
    await challenges.remove("late.tokens.test");
    expect(await primary.txt("_acme-challenge.late.tokens.test")).toEqual([]);
  });

  test("the next process removes the record of a crashed one, but not its own", async () => {
    const { startDnsChallenges } = platformWith();
    await startDnsChallenges().add("crash.tokens.test", "old");
    const next = startDnsChallenges();
    await next.add("*.crash.tokens.test", "new");
    await next.removeLeftovers();
    expect(await bind.txt("_acme-challenge.crash.tokens.test")).toEqual(["new"]);
  });

  test.each([
    ["typo.customer.test", "missing", "a.shop.test.customer.test"],
    ["old.customer.test", "elsewhere", "away.shop.test"],
  ])("the DNS check of %s names its wrong CNAME target", async (hostname, cause, target) => {
    const { checkDns } = platformWith({}, { check_dns: true, addresses: ["127.0.0.1"] });
    expect((await checkDns(hostname)).problem).toMatchObject({
      cause,
      reason: expect.stringContaining(`its CNAME record leads to ${target}`),
    });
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
