import { expect, test } from "vitest";
import type { SqlValue, Statement } from "#replica/types.ts";
import { printRecord } from "../../../certificates/records.ts";
import { memoryCertificateStore } from "../../../certificates/store-fixture.ts";
import { LETS_ENCRYPT } from "../../../config/acme-section.ts";
import { allHostnames, hostnamesBelow, readFacts } from "./hostname-facts.ts";

const STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory";

/** Publishes hostnames for the app `a`, each with a `tls` value or null. */
function platformWith(tlsByHostname: Readonly<Record<string, string | null>>) {
  const { database } = memoryCertificateStore();
  database.exec("CREATE VIEW patina_hostnames AS SELECT * FROM hostnames");
  const record = (name: string, kind: string, content: object) =>
    database
      .prepare("INSERT INTO patina_certificates VALUES (?, ?, ?)")
      .run(name, kind, printRecord(1, content));
  for (const [hostname, mode] of Object.entries(tlsByHostname)) {
    database.prepare("INSERT INTO hostnames (hostname, app_id) VALUES (?, 'a')").run(hostname);
    if (mode !== null) record(hostname, "tls", { mode, app: "a" });
  }
  const query = async ({ sql, params = [] }: Statement) =>
    database.prepare(sql).raw().all(params) as SqlValue[][];
  const managed = async (policy: Parameters<typeof readFacts>[1]): Promise<string[]> => {
    const names = new Set((await Array.fromAsync(allHostnames(query, policy))).flat());
    const facts = await readFacts(query, policy, [...names]);
    return facts.flatMap(({ hostname, isManaged }) => (isManaged ? hostname : [])).toSorted();
  };
  return { database, record, query, managed };
}

test("a hostname's tls value overrides the default, which skips names that a CA cannot validate", async () => {
  const { managed } = platformWith({
    "auto.test": "auto",
    "off.test": "off",
    "unset.test": null,
    "127.0.0.1": null,
    "*.any.test": null,
  });
  expect(await managed({ default_tls: "off" })).toEqual(["auto.test"]);
  expect(await managed({ default_tls: "auto" })).toEqual(["auto.test", "unset.test"]);
});

test("a deep wildcard or a catch-all gets no certificate, and replaces none", async () => {
  const { managed } = platformWith({ "*": null, "**.any.test": null, "a.any.test": null });
  expect(await managed({ default_tls: "auto", dns_command: ["hook"] })).toEqual(["a.any.test"]);
});

test("the default covers a TCP hostname that the edge terminates, but not passthrough or a port", async () => {
  const { database, managed } = platformWith({
    "terminated.test": null,
    "passed.test": null,
    ":5432": null,
  });
  database.exec(
    "UPDATE hostnames SET service = iif(hostname = 'passed.test', 'a/tls@pg', 'a/tcp@pg')",
  );
  expect(await managed({ default_tls: "auto" })).toEqual(["terminated.test"]);
});

test("a tls record has no effect if its hostname is not published, or routes to another app", async () => {
  const { record, managed } = platformWith({ "moved.test": null });
  record("removed.test", "tls", { mode: "auto", app: "a" });
  record("moved.test", "tls", { mode: "auto", app: "previous" });
  expect(await managed({ default_tls: "off" })).toEqual([]);
  expect(await managed({ default_tls: "auto" })).toEqual(["moved.test"]);
});

test("the default skips the names that a managed wildcard covers", async () => {
  const { managed } = platformWith({
    "*.apps.test": null,
    "a.apps.test": null,
    "own.apps.test": "auto",
    "a.b.apps.test": null,
  });
  expect(await managed({ default_tls: "auto", dns_command: ["hook"] })).toEqual([
    "*.apps.test",
    "a.b.apps.test",
    "own.apps.test",
  ]);
  expect(await managed({ default_tls: "auto" })).toContain("a.apps.test");
});

test("the default skips a name with an uploaded certificate until that is about to expire", async () => {
  const { record, managed } = platformWith({
    "fresh.test": null,
    "old.test": null,
    "a.apps.test": null,
  });
  const upload = (name: string, daysLeft: number) => {
    const notAfterMs = Date.now() + daysLeft * 86_400_000;
    record(name, "uploaded", {
      leaf: "",
      key: "",
      chain: null,
      notBeforeMs: notAfterMs - 100 * 86_400_000,
      notAfterMs,
    });
  };
  upload("fresh.test", 50);
  upload("*.apps.test", 50);
  upload("old.test", 5);
  expect(await managed({ default_tls: "auto" })).toEqual(["old.test"]);
});

test("a wildcard in a foreign zone covers no name until it has a certificate", async () => {
  const { managed } = platformWith({
    "*.own.org": null,
    "a.own.org": null,
    "*.other.org": null,
    "a.other.org": null,
  });
  const dns_providers = [{ provider: "cloudflare" as const, zones: ["own.org"] }];
  expect(await managed({ default_tls: "auto", dns_providers })).toEqual([
    "*.other.org",
    "*.own.org",
    "a.other.org",
  ]);
});

test.each([
  [{ state: "waiting-for-dns", reason: "" }, true],
  [{ state: "failed", reason: "dns-01 failed" }, true],
  [
    { state: "failed", reason: "the platform could not create the TXT record", isTransient: true },
    true,
  ],
  [{ state: "failed", reason: "the CA responded with status 503", isTransient: true }, false],
  [{ state: "ordering", reason: "" }, false],
])(
  "a name below a wildcard with the status %j needs its own certificate: %s",
  async (status, isNeeded) => {
    const { managed, record } = platformWith({ "*.own.org": null, "a.own.org": null });
    record("*.own.org", "status", status);
    const dns_providers = [{ provider: "cloudflare" as const, zones: ["own.org"] }];
    expect((await managed({ default_tls: "auto", dns_providers })).includes("a.own.org")).toBe(
      isNeeded,
    );
  },
);

test.each([
  [STAGING, { directory: LETS_ENCRYPT }, true],
  ["https://dv.acme-v02.test-api.pki.goog/directory", { directory: LETS_ENCRYPT }, true],
  [STAGING, { directory: STAGING }, false],
  [STAGING, { directory: LETS_ENCRYPT, fallback: { directory: STAGING } }, false],
  [LETS_ENCRYPT, { directory: STAGING }, false],
  [LETS_ENCRYPT, { directory: "https://acme.zerossl.com/v2/DV90" }, false],
])("a certificate from %s with the config %j needs replacing: %s", async (ca, keys, isStaging) => {
  const { record, query } = platformWith({ "shop.org": "auto" });
  record("shop.org", "acme", { leaf: "", key: "", chain: null, notBeforeMs: 0, notAfterMs: 1, ca });
  const [facts] = await readFacts(query, { default_tls: "off", ...keys }, ["shop.org"]);
  expect(facts?.certificate?.isStaging).toBe(isStaging);
});

test("a scan finds every hostname across pages", async () => {
  const names = Array.from({ length: 450 }, (_, at) => [`site-${at}.test`, "auto"]);
  expect(
    await platformWith(Object.fromEntries(names)).managed({ default_tls: "off" }),
  ).toHaveLength(450);
});

test("the scan for changed wildcards finds only the names that they cover, across pages", async () => {
  const below = Array.from({ length: 450 }, (_, at) => `z-${at}.shop.test`);
  const others = Array.from({ length: 10_000 }, (_, at) => `${at}.other.test`);
  const names = [...below, ...others, "a.blog.test", "shop.test", "deep.a.shop.test", "localhost"];
  const { query } = platformWith(Object.fromEntries(names.map((name) => [name, null])));
  const pages = await Array.fromAsync(hostnamesBelow(query, ["*.shop.test", "*.blog.test"]));
  expect(pages.flat().toSorted()).toEqual([...below, "a.blog.test"].toSorted());
});

test("with Let's Encrypt, the default skips reserved domains", async () => {
  const { managed } = platformWith({ "shop.org": null, "a.test": null, "db.internal": null });
  expect(await managed({ default_tls: "auto", directory: LETS_ENCRYPT })).toEqual(["shop.org"]);
});
