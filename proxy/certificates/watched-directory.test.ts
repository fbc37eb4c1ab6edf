/** Tests the directory layouts of ACME clients and vendors, including what years of renewals leave. */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { mkdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { DAY_MS } from "#base/text/duration.ts";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import {
  type CustomCertificate,
  makeCustomCertificate as make,
} from "../testing/custom-certificates.ts";
import { memoryCertificateStore } from "./store-fixture.ts";
import { WatchedDirectory } from "./watched-directory.ts";

const NOW_MS = Date.now();
const SHOP = "shop.test";

/** Returns a validity period in days from now. */
function days(from: number, to: number) {
  return { notBeforeMs: NOW_MS + from * DAY_MS, notAfterMs: NOW_MS + to * DAY_MS };
}

const root = await make({ subject: "CN=Test Root", ...days(-4_000, 900) });
const issuer = await make({ subject: "CN=Test Issuer", issuer: root, ...days(-100, 500) });
const oldIssuer = await make({ subject: "CN=Test Issuer", issuer: root, ...days(-4_000, -5) });
const issue = (from: number, to: number, by = issuer, name = SHOP) =>
  make({ subject: `CN=${name}`, names: [name], issuer: by, ...days(from, to) });
const current = await issue(-1, 89);
const previous = await issue(-61, 29);
const blog = await issue(-1, 89, issuer, "blog.test");
const expired = await Promise.all(
  Array.from({ length: 30 }, (_, at) => issue(-181 - 60 * at, -91 - 60 * at, oldIssuer)),
);
const stagingCa = await make({ subject: "CN=(STAGING) Issuer", issuer: root, ...days(-9, 500) });
const staging = await issue(0, 90, stagingCa);
const addressOnly = await issueServerCertificate(
  await createCertificateAuthority({ nowMs: NOW_MS }),
  { nowMs: NOW_MS, addresses: ["192.0.2.1"] },
);
const nameless = await make({ subject: "CN=nameless", issuer, names: ["1.2.3"], ...days(-1, 90) });
const spareKey = stagingCa.keyPem;
const FULL = current.pem + issuer.pem;
const CSR = "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n";

type Files = Readonly<Record<string, string | Buffer | { readonly link: string }>>;

function open() {
  const { store, directory, writes, database } = memoryCertificateStore();
  const warnings: string[] = [];
  const write = (line: string) => void warnings.push((JSON.parse(line) as { msg: string }).msg);
  const log = createLogger({ level: "warn", nowMs: () => 0, write });
  const path = join(directory, "watched");
  const watched = new WatchedDirectory({ path, node: "here" }, store, log);
  const scan = async (files: Files = {}): Promise<void> => {
    for (const [name, content] of Object.entries(files)) {
      mkdirSync(dirname(join(path, name)), { recursive: true });
      if (typeof content === "object" && "link" in content)
        symlinkSync(content.link, join(path, name));
      else writeFileSync(join(path, name), content);
    }
    await watched.scan();
    await watched.scan();
  };
  /** Returns the stored chain in PEM format. */
  const chainOf = async (hostname = SHOP): Promise<string | null> => {
    const { uploaded } = await store.get(hostname);
    if (uploaded === null) return null;
    const sql =
      "SELECT value FROM patina_certificates, json_each(record, '$.certificates') WHERE name = ?";
    const issuers = database.prepare(sql).pluck().all(uploaded.chain) as string[];
    return [uploaded.leaf, ...issuers]
      .map((one) => new X509Certificate(Buffer.from(one, "base64")))
      .join("");
  };
  return {
    path,
    log,
    store,
    writes,
    warnings,
    scan,
    chainOf,
    restart: () => new WatchedDirectory({ path, node: "here" }, store, log).scan(),
  };
}

/** Returns the four files of each renewal, as certbot and dehydrated name them. */
function renewals(directory: string, separator: string): Files {
  const all = [
    ...expired.map((one) => [one, oldIssuer] as const),
    [previous, issuer] as const,
    [current, issuer] as const,
  ];
  return Object.fromEntries(
    all.flatMap(([leaf, by], at) =>
      Object.entries({
        cert: leaf.pem,
        chain: by.pem,
        fullchain: leaf.pem + by.pem,
        privkey: leaf.keyPem,
      }).map(([stem, text]) => [`${directory}/${stem}${separator}${at + 1}.pem`, text]),
    ),
  );
}

function pairAt(stem: string, leaf: CustomCertificate, by = issuer): Files {
  return { [`${stem}.crt`]: leaf.pem + by.pem, [`${stem}.key`]: leaf.keyPem };
}

const lockedKey = createPrivateKey(current.keyPem).export({
  type: "pkcs8",
  format: "pem",
  cipher: "aes-256-cbc",
  passphrase: "secret",
});

const LAYOUTS: Readonly<Record<string, Files>> = {
  "certbot's complete directory": {
    ...renewals("archive/shop.test", ""),
    "live/README": "This directory contains your keys.",
    "live/shop.test/fullchain.pem": { link: "../../archive/shop.test/fullchain32.pem" },
    "live/shop.test/privkey.pem": { link: "../../archive/shop.test/privkey32.pem" },
    ...pairAt("live/shop.test-0001/old", expired[0]!, oldIssuer),
    "csr/0000_csr-certbot.pem": CSR,
    "keys/0000_key-certbot.pem": spareKey,
    "ssl-dhparams.pem": CSR.replaceAll("CERTIFICATE REQUEST", "DH PARAMETERS"),
  },
  "dehydrated after a failed renewal": {
    ...renewals("shop.test", "-"),
    "shop.test/cert-33.pem": "",
    "shop.test/cert-33.csr": CSR,
    "shop.test/privkey-33.pem": spareKey,
    "shop.test/ocsp.der": Buffer.from("30030a0100", "hex"),
  },
  "acme.sh with RSA and ECC directories": {
    "ca/acme.ca.test/directory/account.key": spareKey,
    "shop.test/shop.test.cer": previous.pem,
    "shop.test/shop.test.key": previous.keyPem,
    "shop.test/fullchain.cer": '{"type":"urn:ietf:params:acme:error:malformed"}',
    "shop.test_ecc/shop.test.cer": current.pem,
    "shop.test_ecc/shop.test.key": current.keyPem,
    "shop.test_ecc/shop.test.conf": "Le_Domain='shop.test'",
    "shop.test_ecc/ca.cer": `\n${issuer.pem}`,
  },
  "lego without bundles": {
    "accounts/ca.test/ops@shop.test/keys/ops@shop.test.key": spareKey,
    "certificates/shop.test.crt": current.pem,
    "certificates/shop.test.issuer.crt": issuer.pem,
    "certificates/shop.test.key": current.keyPem,
    "certificates/shop.test.json": "{}",
    ...pairAt("certificates/blog.test", blog),
  },
  "Caddy with a staging certificate and its own CA": {
    ...pairAt("caddy/certificates/acme-directory/shop.test/shop.test", current),
    ...pairAt("caddy/certificates/acme-staging-directory/shop.test/shop.test", staging, stagingCa),
    ...pairAt("caddy/pki/authorities/local/intermediate", issuer, root),
  },
  "a cert-manager secret": {
    "shop/..2026_01_01/tls.crt": FULL,
    "shop/..2026_01_01/tls.key": current.keyPem,
    "shop/..data": { link: "..2026_01_01" },
    "shop/tls.crt": { link: "..data/tls.crt" },
    "shop/tls.key": { link: "..data/tls.key" },
    "shop/ca.crt": "",
    "shop/locked.key": lockedKey,
    "shop/trust-bundle.crt": root.pem.repeat(200),
  },
  "a secret that is mounted as the directory itself": {
    "tls.crt": FULL,
    "tls.key": current.keyPem,
    "ca.crt": "",
  },
  "a vendor's download": {
    "shop_test.crt": current.pem.replaceAll("\n", "\r\n"),
    "shop_test.ca-bundle": oldIssuer.pem + issuer.pem + root.pem,
    "generated-private-key.txt": `\ufeff${current.keyPem}`,
    "instructions.txt": "Thank you for your order.",
    "__MACOSX/._shop_test.crt": Buffer.of(0, 5, 22, 7),
  },
  "separate directories for keys and certificates, with a loop of links": {
    "certs/shop.pem": FULL,
    "certs/loop": { link: ".." },
    "private/shop.key": lockedKey,
    "private/shop.password": "secret\r\n",
  },
};

test.each(Object.entries(LAYOUTS))(
  "%s yields the current chain without a warning",
  async (_, files) => {
    const { scan, chainOf, warnings, writes, restart } = open();
    await scan(files);
    expect([await chainOf(), warnings]).toEqual([FULL, []]);
    const hasBlog = Object.keys(files).some((name) => name.includes("blog"));
    expect(await chainOf("blog.test")).toBe(hasBlog ? blog.pem + issuer.pem : null);
    await restart();
    expect(writes).toHaveLength(hasBlog ? 2 : 1);
  },
);

test.each([
  ["has no matching private key", { "a.crt": FULL, "a.key": spareKey }],
  ["expired on", { ...pairAt("a/1", expired[1]!), ...pairAt("a/0", expired[0]!) }],
  ["is not a certificate or key", { "a.crt": "", "a.key": spareKey }],
  ["no password was given", { ...pairAt("blog", blog), "a.pem": FULL + lockedKey }],
  ["has a damaged PEM block", { "a.pem": current.keyPem + FULL.slice(0, -100) }],
  ["valid for no hostname", { "a.pem": nameless.pem + nameless.keyPem }],
  ["no such file", { "a.crt": { link: "nowhere" } }],
])("a certificate that is not added is logged once with: %s", async (text, files) => {
  const { scan, chainOf, warnings } = open();
  await scan(files);
  expect([await chainOf(), warnings]).toEqual([null, [expect.stringContaining(text)]]);
});

test("a certificate is stored for its IP addresses only if it has no DNS name", async () => {
  const { scan, chainOf } = open();
  const mixed = await make({
    subject: "CN=mixed",
    issuer,
    names: [SHOP, "192.0.2.2"],
    ...days(-1, 90),
  });
  await scan({
    "a.pem": addressOnly.certificatePem + addressOnly.keyPem,
    "b.pem": mixed.pem + mixed.keyPem,
  });
  const chains = await Promise.all(["192.0.2.1", SHOP, "192.0.2.2"].map(chainOf));
  expect(chains.map((chain) => chain !== null)).toEqual([true, true, false]);
});

test("a renewal without its chain does not replace a complete certificate until the chain arrives", async () => {
  const { scan, chainOf, warnings } = open();
  await scan({
    "a/cert.pem": previous.pem,
    "a/chain.pem": issuer.pem,
    "a/key.pem": previous.keyPem,
  });
  await scan({ "a/cert.pem": current.pem, "a/chain.pem": "", "a/key.pem": current.keyPem });
  expect([await chainOf(), warnings]).toEqual([
    previous.pem + issuer.pem,
    [expect.stringContaining("are missing")],
  ]);
  await scan({ "a/chain.pem": issuer.pem });
  expect(await chainOf()).toBe(FULL);
});

test("a production certificate replaces a staging one that expires later, and is not replaced by it", async () => {
  const { scan, chainOf } = open();
  await scan(pairAt("a", staging, stagingCa));
  expect(await chainOf()).toBe(staging.pem + stagingCa.pem);
  for (const files of [pairAt("a", current), pairAt("a", staging, stagingCa)]) {
    await scan(files);
    expect(await chainOf()).toBe(FULL);
  }
});

test("a certificate that is not valid yet is added at its start, and its predecessor until then", async () => {
  const { scan, chainOf } = open();
  const next = await issue(10, 100);
  await scan({ ...pairAt("a/2026", current), ...pairAt("a/2027", next) });
  expect(await chainOf()).toBe(FULL);
  vi.useFakeTimers({ toFake: ["Date"] }).setSystemTime(NOW_MS + 11 * DAY_MS);
  onTestFinished(() => void vi.useRealTimers());
  await scan();
  expect(await chainOf()).toBe(next.pem + issuer.pem);
});

test("a removed certificate is not added again when another file changes", async () => {
  const { scan, chainOf, store } = open();
  await scan(pairAt("a", current));
  await store.removeCertificate(SHOP, "uploaded");
  await scan(pairAt("b", blog));
  expect(await chainOf()).toBeNull();
});

test.each(["runs", "is stopped"])(
  "a certificate is removed if its files are deleted while the host %s",
  async (state) => {
    const { path, log, store, scan, chainOf } = open();
    await scan({ ...pairAt("a/x", current), ...pairAt("b", blog) });
    rmSync(join(path, "a"), { recursive: true });
    const restarted = new WatchedDirectory({ path, node: "here" }, store, log);
    await restarted.scan();
    expect(await chainOf()).toBe(FULL);
    await (state === "runs" ? scan() : restarted.scan());
    expect([await chainOf(), await chainOf("blog.test")]).toEqual([null, blog.pem + issuer.pem]);
  },
);

test.each([
  ["has no certificates", "a", {}],
  ["cannot be read completely", "", {}],
  ["mail.pfx cannot be read", "a", { ...pairAt("b", blog), "mail.pfx": "damaged" }],
])("a deleted certificate stays, with the warning: %s", async (reason, deleted, files) => {
  const { path, scan, chainOf, warnings } = open();
  await scan(pairAt("a/x", current));
  rmSync(join(path, deleted), { recursive: true });
  await scan(files);
  await scan();
  expect(await chainOf()).toBe(FULL);
  expect(warnings.filter((line) => line.includes("stay in service for shop.test"))).toEqual([
    expect.stringContaining(reason),
  ]);
});

test("a certificate that was stored without its origin is not rewritten, and is removed with its files", async () => {
  const { path, store, scan, chainOf } = open();
  await store.putCertificate(SHOP, "uploaded", { chain: FULL, key: current.keyPem });
  const before = await store.get(SHOP);
  await scan({ ...pairAt("a/x", current), ...pairAt("b", blog) });
  expect(await store.get(SHOP)).toEqual(before);
  rmSync(join(path, "a"), { recursive: true });
  await scan();
  await scan();
  expect(await chainOf()).toBeNull();
});

test("deleting a file does not remove a certificate that an upload has replaced", async () => {
  const { path, store, scan, chainOf } = open();
  await scan({ ...pairAt("a/x", previous), ...pairAt("b", blog) });
  await store.putCertificate(SHOP, "uploaded", { chain: FULL, key: current.keyPem });
  rmSync(join(path, "a"), { recursive: true });
  await scan();
  expect(await chainOf()).toBe(FULL);
});

test("deleting the newest certificate restores the previous one, once every file is readable", async () => {
  const { path, scan, chainOf, warnings } = open();
  await scan({ ...pairAt("new/x", current), ...pairAt("old/x", previous) });
  rmSync(join(path, "new"), { recursive: true });
  await scan({ "mail.pfx": "damaged" });
  expect(await chainOf()).toBe(FULL);
  expect(warnings).toContainEqual(expect.stringContaining("a newer certificate stays in service"));
  rmSync(join(path, "mail.pfx"));
  await scan();
  expect(await chainOf()).toBe(previous.pem + issuer.pem);
});
