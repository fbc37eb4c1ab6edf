/** Tests orders against Pebble, and against a CA that fails in various ways. */
import { Resolver } from "node:dns/promises";
import { readFileSync } from "node:fs";
import type { ServerResponse } from "node:http";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { DemoCa } from "#cli/demo/demo-ca.ts";
import { needs } from "#tests/support/peer-tests.ts";
import { readRetryAfter, retryAfterOf } from "./ca-connection.ts";
import { useIssuers } from "./issuer-fixture.ts";
import { AcmeClient } from "./acme-client.ts";
import { generateKey } from "./jws.ts";
import { BINDING, type Pebble, startPebble } from "./pebble-fixture.ts";

const { ports, served, issuerWith } = useIssuers();

describe("with Pebble", needs("pebble"), () => {
  let pebble: Pebble;
  beforeAll(async () => void (pebble = await startPebble(ports)));
  afterAll(() => pebble.stop());

  test.each([
    ["http-01", "shop.test"],
    ["tls-alpn-01", "shop.test"],
    ["dns-01", "shop.test"],
    ["http-01", `${"a".repeat(63)}.long.test`],
  ])("an order with %s stores a certificate for %s", async (type, hostname) => {
    const { order, leafOf } = issuerWith({ ...pebble.config, challenges: [type] });
    expect(await order(hostname)).toEqual({ kind: "issued" });
    expect((await leafOf(hostname)).subjectAltName).toBe(`DNS:${hostname}`);
  });

  test("a wildcard is validated through the DNS command, which then removes its record", async () => {
    const { order, leafOf } = issuerWith(pebble.config);
    expect(await order("*.apps.test")).toEqual({ kind: "issued" });
    expect((await leafOf("*.apps.test")).checkHost("a.apps.test")).toBe("*.apps.test");
    const resolver = new Resolver();
    resolver.setServers(pebble.config["dns_servers"] as string[]);
    await expect(resolver.resolveTxt("_acme-challenge.apps.test")).rejects.toThrow("ENODATA");
  });

  test("the output of a failed DNS command is logged, but is not part of the status", async () => {
    const { order, logged } = issuerWith({
      ...pebble.config,
      dns_command: ["sh", "-c", "echo secret >&2; exit 1"],
    });
    expect(await order("*.apps.test")).toMatchObject({
      reason: "the platform could not create the TXT record",
    });
    expect(logged.join()).toContain("exit code 1: secret");
  });

  test("a profile sets the lifetime, and an unknown one is reported with the alternatives", async () => {
    const { order, leafOf } = issuerWith({ ...pebble.config, profile: "shortlived" });
    await order("short.test");
    const { validFromDate, validToDate } = await leafOf("short.test");
    expect((validToDate.getTime() - validFromDate.getTime()) / 86_400_000).toBeCloseTo(6);
    expect(
      await issuerWith({ ...pebble.config, profile: "long" }).order("short.test"),
    ).toMatchObject({
      scope: "ca",
      reason: 'the CA has no profile "long"; it offers: classic, shortlived',
    });
  });

  test.each([
    [undefined, "set acme.eab"],
    [{ ...BINDING, hmac_key: "d3Jvbmc".repeat(8) }, "external account binding"],
  ])("the external account binding %j fails for the whole CA", async (eab, reason) => {
    const result = await issuerWith({ ...pebble.config, eab }).order("shop.test");
    expect(result).toMatchObject({ scope: "ca", reason: expect.stringContaining(reason) });
  });

  test("a renewal follows the CA's window, and names the certificate that it replaces", async () => {
    const { issuer, store, order, leafOf } = issuerWith(pebble.config);
    await order("renew.test");
    const first = await store.get("renew.test");
    await pebble.setRenewalWindow((await leafOf("renew.test")).toString(), 1_000_000, 2_000_000);
    expect(await issuer.renewalInfo("renew.test")).toMatchObject({
      startMs: 1_000_000,
      endMs: 2_000_000,
    });
    expect(await order("renew.test")).toEqual({ kind: "issued" });
    // Act as an edge that has not received the new certificate.
    store.get = () => Promise.resolve(first);
    expect(await order("renew.test")).toEqual({ kind: "already-replaced" });
    expect(await order("renew.test", { mayReplace: false })).toEqual({ kind: "issued" });
  });

  test("a deleted account is replaced, and the renewal succeeds without naming the old certificate", async () => {
    const { store, order } = issuerWith(pebble.config);
    await order("lost.test");
    const account = await store.getAccount(pebble.config.directory);
    await store.putAccount(pebble.config.directory, {
      key: generateKey(),
      url: `${account?.url}0`,
    });
    expect(await order("lost.test")).toMatchObject({ cause: "accountDoesNotExist" });
    expect(await order("lost.test")).toEqual({ kind: "issued" });
  });

  test("an account that was deactivated at the CA is replaced, and the renewal succeeds", async () => {
    const { store, order } = issuerWith(pebble.config);
    await order("closed.test");
    const directoryUrl = pebble.config.directory;
    const client = new AcmeClient({
      directoryUrl,
      roots: readFileSync(String(pebble.config["ca_file"]), "utf8"),
      timeoutMs: 30_000,
      signal: new AbortController().signal,
      email: undefined,
      profile: undefined,
      binding: undefined,
      accounts: store,
      onAccountReplaced: () => expect.unreachable("this client only deactivates the account"),
    });
    const account = await client.open();
    await client.post(account, account.url, { status: "deactivated" });
    expect(await order("closed.test")).toMatchObject({ scope: "ca", cause: "unauthorized" });
    expect(await order("closed.test")).toEqual({ kind: "issued" });
    expect((await store.getAccount(directoryUrl))?.url).not.toBe(account.url);
  });

  test("a failed validation has the CA's reason without the token, and the retry uses the next type", async () => {
    const { order } = issuerWith({ ...pebble.config, challenges: ["http-01", "dns-01"] });
    served.clear();
    const result = await order("wrong.test");
    expect(result).toMatchObject({
      scope: "hostname",
      reason: expect.stringMatching(/^http-01 failed: unauthorized: .*TOKEN.*404/),
    });
    expect(await order("wrong.test")).toEqual(result);
    expect(await order("wrong.test", { failedValidations: 1 })).toEqual({ kind: "issued" });
  });

  test("a hostname that the CA rejects may be tried at another CA", async () => {
    expect(await issuerWith(pebble.config).order("blocked.test")).toMatchObject({
      scope: "hostname-at-ca",
      cause: "rejectedIdentifier",
    });
  });

  test("the DNS check passes only if every address of a hostname is the platform's", async () => {
    const { checkDns } = issuerWith({
      ...pebble.config,
      check_dns: true,
      addresses: ["127.0.0.0/30"],
    });
    const check = async (hostname: string) => (await checkDns(hostname)).problem;
    await pebble.dns("add-a", { host: "mixed.test", addresses: ["127.0.0.1", "127.0.0.9"] });
    await pebble.dns("add-aaaa", { host: "six.test", addresses: ["::1"] });
    await pebble.dns("set-servfail", { host: "broken.test" });
    expect(await check("ours.test")).toBeNull();
    expect(await check("*.ours.test")).toBeNull();
    expect((await check("mixed.test"))?.reason).toContain("points at 127.0.0.9");
    expect((await check("six.test"))?.reason).toContain("points at ::1");
    expect((await check("broken.test"))?.cause).toBe("lookup");
    await pebble.dns("set-default-ipv4", { ip: "" });
    expect((await check("none.test"))?.reason).toBe("none.test has no A or AAAA record");
    await pebble.dns("set-default-ipv4", { ip: "127.0.0.1" });
  });
});

describe("with a failing CA", () => {
  async function caWith(
    prefix: string,
    respond: (response: ServerResponse) => unknown,
  ): Promise<DemoCa> {
    const ca = await DemoCa.start({ port: 0, validationPort: ports.httpPort });
    onTestFinished(() => ca[Symbol.asyncDispose]());
    ca.intercept = (path, response) => path.startsWith(prefix) && (respond(response), true);
    return ca;
  }

  const FAULTS: Record<string, (response: ServerResponse) => unknown> = {
    "a reset": (response) => response.destroy(),
    HTML: (response) => response.end("<html>"),
    "the wrong JSON": (response) => response.end('{"status":7}'),
    "status 500": (response) => response.writeHead(500).end("null"),
    "a huge body": (response) => response.end(Buffer.alloc(2 ** 20, 32)),
    "a redirect": (response) => response.writeHead(302, { location: "/directory" }).end(),
  };

  test.each([
    "/directory",
    "/account",
    "/new-order",
    "/authorization",
    "/order",
    "/finalize",
    "/certificate",
  ])("garbage at %s stores no certificate, and the next order succeeds", async (path) => {
    for (const [name, respond] of Object.entries(FAULTS)) {
      const ca = await caWith(path, respond);
      const { order, store } = issuerWith({ directory: ca.directoryUrl });
      const scope = path === "/directory" || path === "/account" ? "ca" : "hostname-at-ca";
      expect(await order("shop.test"), name).toMatchObject({ scope, cause: "unavailable" });
      expect((await store.get("shop.test")).acme).toBeNull();
      if (name !== "HTML") continue;
      ca.intercept = () => false;
      expect(await order("shop.test")).toEqual({ kind: "issued" });
    }
  });

  test.each([
    ["sends nothing", () => undefined],
    ["stops in the middle of a body", (response: ServerResponse) => response.write("{")],
  ])("a CA that %s times out", async (_, respond) => {
    const { directoryUrl: directory } = await caWith("/", respond);
    const result = await issuerWith({ directory, timeout_ms: 50 }).order("shop.test");
    expect(result).toMatchObject({
      scope: "ca",
      reason: expect.stringContaining("no response within 50 ms"),
    });
  });

  test("retries of a failing registration write the account only once", async () => {
    const ca = await caWith("/account", (response) => response.writeHead(500).end());
    const { order, writes } = issuerWith({ directory: ca.directoryUrl });
    for (let attempt = 0; attempt < 3; attempt += 1) await order("shop.test");
    expect(writes).toHaveLength(1);
  });

  test.each([
    [429, "too many certificates (50) already issued", "hostname-at-ca", true],
    [429, "too many new orders (300) from this account", "new-orders", true],
    [503, "down for maintenance", "ca", false],
  ])(
    "status %i with %j blocks the scope %s for the time in Retry-After",
    async (status, detail, scope, isRateLimit) => {
      const type = `urn:ietf:params:acme:error:${isRateLimit ? "rateLimited" : "serverInternal"}`;
      const ca = await caWith("/new-order", (response) =>
        response.writeHead(status, { "retry-after": "7200" }).end(JSON.stringify({ type, detail })),
      );
      const result = await issuerWith({ directory: ca.directoryUrl }).order("shop.test");
      expect(result).toMatchObject({
        scope,
        isRateLimit,
        retryAfterMs: 7_200_000,
        reason: expect.stringContaining(detail),
      });
    },
  );

  test("a certificate for another key is rejected, and the previous one stays", async () => {
    const ca = await caWith("/certificate/1", (response) => response.end(ca.orders[0]?.chain));
    const { order, store } = issuerWith({ directory: ca.directoryUrl });
    await order("shop.test");
    const before = await store.get("shop.test");
    expect(await order("shop.test")).toMatchObject({
      reason: expect.stringContaining("another key"),
    });
    expect(await store.get("shop.test")).toEqual(before);
  });

  test.each(["127.0.0.1", "localhost", "a_b.test", "-x.test", "*.apps.test"])(
    "%s fails without a request to the CA",
    async (hostname) => {
      let requests = 0;
      const ca = await caWith("/", (response) => response.end(String((requests += 1))));
      expect(await issuerWith({ directory: ca.directoryUrl }).order(hostname)).toMatchObject({
        cause: "unsupported",
      });
      expect(requests).toBe(0);
    },
  );
});

test.each([
  ["120", 120_000],
  ["Thu, 01 Jan 1970 00:01:00 GMT", 59_000],
  ["Thu, 01 Jan 1970 00:00:00 GMT", 0],
  ["9".repeat(400), 7 * 86_400_000],
  ["soon", 0],
])("Retry-After case %# is read as a bounded wait", (value, waitMs) => {
  expect(readRetryAfter(value, 1_000)).toBe(waitMs);
});

test("a date in Retry-After is compared with the response's Date, and not with the local clock", () => {
  const [date, later] = ["Thu, 01 Jan 2099 00:00:00 GMT", "Thu, 01 Jan 2099 00:00:30 GMT"];
  expect(retryAfterOf({ headers: { date, "retry-after": later } })).toBe(30_000);
});
