import { execFileSync, spawnSync } from "node:child_process";
import { createPrivateKey, X509Certificate, type PrivateKeyExportOptions } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createLogger, type LogFields } from "#base/logger.ts";
import { makeCustomCertificate as make } from "../testing/custom-certificates.ts";
import { assemble, assembleSafely } from "./certificate-input.ts";
import { memoryCertificateStore } from "./store-fixture.ts";
import { WatchedDirectory } from "./watched-directory.ts";

const root = await make({ subject: "CN=Root" });
const issuer = await make({ subject: "CN=Intermediate", issuer: root });
const ec = await make({ subject: "CN=a", issuer, names: ["a.test", "*.a.test"] });
const rsa = await make({ subject: "CN=b", issuer, names: ["b.test"], isRsa: true });
const hasOpenssl = spawnSync("openssl", ["version"]).status === 0;
const ENCRYPTED = { cipher: "aes-256-cbc", passphrase: "secret" };

function inputOf(contents: readonly (string | Buffer)[], password?: string) {
  const files = contents.map((content, index) => {
    return { name: `file${index}`, base64: Buffer.from(content).toString("base64") };
  });
  return { files, password };
}

function keyOf({ keyPem }: typeof ec, options: PrivateKeyExportOptions): string | Buffer {
  return createPrivateKey(keyPem).export(options);
}

function pemOf(label: string, der: Buffer): string {
  return `-----BEGIN ${label}-----\n${der.toString("base64")}\n-----END ${label}-----\n`;
}

async function pkcs7Of(certificates: readonly (typeof ec)[]): Promise<Buffer> {
  const x509 = await import("@peculiar/x509");
  const bundle = new x509.X509Certificates(
    certificates.map(({ pem }) => new x509.X509Certificate(pem)),
  );
  return Buffer.from(bundle.export("raw"));
}

function derOf({ pem }: typeof ec): Buffer {
  return new X509Certificate(pem).raw;
}

test.each([
  ["one file in reverse order", ec, [ec.keyPem + root.pem + issuer.pem + ec.pem]],
  ["indented CRLF text", ec, [(ec.pem + issuer.pem + ec.keyPem).replaceAll("\n", "\r\n  ")]],
  ["UTF-16", ec, [Buffer.from(`\ufeff${ec.pem}${issuer.pem}`, "utf16le"), ec.keyPem]],
  [
    "big-endian UTF-16",
    ec,
    [Buffer.from(`\ufeff${ec.pem}${issuer.pem}`, "utf16le").swap16(), ec.keyPem],
  ],
  ["a Kubernetes secret's base64", ec, [btoa(ec.pem + issuer.pem), btoa(ec.keyPem)]],
  ["a JSON string", ec, [JSON.stringify(ec.pem + issuer.pem + ec.keyPem)]],
  ["DER", ec, [derOf(issuer), derOf(ec), ec.keyPem]],
])("assemble reads certificates from %s", (_name, leaf, files) => {
  const expected = {
    chain: leaf.pem + issuer.pem,
    key: leaf.keyPem,
    names: ["a.test", "*.a.test"],
  };
  expect(assemble(inputOf(files))).toMatchObject(expected);
});

test.each([
  [{ type: "sec1", format: "pem" }, ec],
  [{ type: "sec1", format: "der" }, ec],
  [{ type: "pkcs1", format: "pem" }, rsa],
  [{ type: "pkcs1", format: "der" }, rsa],
  [{ type: "pkcs8", format: "der" }, rsa],
] as const)("assemble reads a key in %j", (options, leaf) => {
  expect(assemble(inputOf([leaf.pem, keyOf(leaf, options)])).key).toBe(leaf.keyPem);
});

test.each([
  { type: "pkcs8", format: "pem" },
  { type: "pkcs8", format: "der" },
  { type: "sec1", format: "pem" },
] as const)("assemble needs the right password for an encrypted key in %j", (options) => {
  const files = [ec.pem, keyOf(ec, { ...options, ...ENCRYPTED })];
  expect(assemble(inputOf(files, "secret")).key).toBe(ec.keyPem);
  expect(() => assemble(inputOf(files, "wrong"))).toThrow("the password for file1 is wrong");
  expect(() => assemble(inputOf(files))).toThrow("file1 is encrypted, and no password was given");
});

test.runIf(hasOpenssl)("assembleSafely reads a PFX file from OpenSSL (needs openssl)", async () => {
  const file = join(memoryCertificateStore().directory, "all.pem");
  writeFileSync(file, ec.keyPem + ec.pem + issuer.pem);
  const pfx = execFileSync("openssl", [
    "pkcs12",
    "-export",
    "-in",
    file,
    "-passout",
    "pass:secret",
  ]);
  const expected = { chain: ec.pem + issuer.pem, key: ec.keyPem };
  expect(await assembleSafely(inputOf([pfx], "secret"))).toMatchObject(expected);
  await expect(assembleSafely(inputOf([pfx], "wrong"))).rejects.toThrow(
    "password for file0 is wrong",
  );
  expect(() => assemble(inputOf([pfx]))).toThrow("no password was given");
  expect(() => assemble(inputOf([pfx.subarray(0, 100)], "secret"))).toThrow("is damaged");
});

test.each([
  ["PEM", (der: Buffer) => pemOf("PKCS7", der)],
  ["PEM with the label of a certificate", (der: Buffer) => pemOf("CERTIFICATE", der)],
  ["PEM with Entrust's label", (der: Buffer) => pemOf("PKCS #7 SIGNED DATA", der)],
  ["DER", (der: Buffer) => der],
  ["bare base64", (der: Buffer) => der.toString("base64")],
  [
    "BER",
    (der: Buffer) => Buffer.concat([Buffer.of(0x30, 0x80), der.subarray(4), Buffer.of(0, 0)]),
  ],
])("assemble reads a P7B file in %s", async (_name, encode) => {
  const bundle = encode(await pkcs7Of([root, issuer, ec]));
  const expected = { chain: ec.pem + issuer.pem, warnings: [] };
  expect(await assembleSafely(inputOf([bundle, ec.keyPem]))).toMatchObject(expected);
});

test("assemble rejects every truncation of a P7B file", async () => {
  const der = await pkcs7Of([issuer]);
  for (let length = 16; length < der.length; length += 7) {
    const files = [ec.pem + ec.keyPem, der.subarray(0, length)];
    expect(() => assemble(inputOf(files))).toThrow("file1 has a damaged PKCS #7 bundle");
  }
});

test("assemble warns about each file that it does not use, apart from the root", () => {
  const unused = ["", pemOf("CERTIFICATE REQUEST", Buffer.of(1)), rsa.pem, "Read me."];
  const { warnings } = assemble(inputOf([...unused, ec.pem, issuer.pem, root.pem, ec.keyPem]));
  expect(warnings.map((text) => text.split(",")[0])).toEqual(
    unused.map((_, at) => `ignored file${at}`),
  );
});

test("assemble rejects a chain file that contains an error page", () => {
  const { files } = inputOf([ec.pem + ec.keyPem]);
  const page = { name: "chain.pem", base64: btoa("<html>Not found</html>") };
  expect(() => assemble({ files: [...files, page] })).toThrow("chain.pem is not a certificate");
});

test.each([
  ["file0 has a damaged PEM block", [ec.keyPem + ec.pem + issuer.pem.slice(0, 200)]],
  ["does not match any certificate", [ec.pem, rsa.keyPem]],
  ["there is no private key in file0", [ec.pem]],
  ["there is no certificate in file0", [ec.keyPem]],
  ["file0 is not a certificate or key", [""]],
  ["file0 has a damaged CERTIFICATE", [ec.pem.replace("MII", "AAA"), ec.keyPem]],
  ["file0 is larger than", [Buffer.alloc(70_000)]],
  ["more than 32 certificates", [ec.pem.repeat(33)]],
])("assemble rejects bad input with: %s", (message, files) => {
  expect(() => assemble(inputOf(files))).toThrow(message);
});

test("a watched directory adds changed files, logs a bad one once and keeps the newer certificate", async () => {
  const { store, directory, writes } = memoryCertificateStore();
  const path = join(directory, "watched");
  const logged: LogFields[] = [];
  const write = (line: string) => void logged.push(JSON.parse(line) as LogFields);
  const log = createLogger({ level: "warn", nowMs: () => 0, write });
  const watched = new WatchedDirectory({ path, node: "here" }, store, log);
  const scanWith = async (files: Record<string, string>) => {
    for (const [name, text] of Object.entries(files)) writeFileSync(join(path, name), text);
    await watched.scan();
    await watched.scan();
    return (await store.get("b.test")).uploaded?.leaf;
  };
  mkdirSync(join(path, "site"), { recursive: true });
  const certbot = { "site/fullchain.pem": ec.pem, "site/privkey.pem": ec.keyPem, README: "" };
  const first = await scanWith({ ...certbot, "b.crt": rsa.pem, "b.key": rsa.keyPem });
  expect([first, writes.length]).toEqual([derOf(rsa).toString("base64"), 3]);
  const [older, newer] = await Promise.all(
    [1, 48].map((hours) =>
      make({ subject: "CN=b", names: ["b.test"], notAfterMs: Date.now() + hours * 3_600_000 }),
    ),
  );
  expect(await scanWith({ "b.crt": newer!.pem })).toBe(first);
  expect(logged).toMatchObject([{ event: "certificate-not-added", file: join(path, "b") }]);
  const renewed = await scanWith({ "b.key": newer!.keyPem });
  expect(renewed).toBe(derOf(newer!).toString("base64"));
  expect(await scanWith({ "b.crt": older!.pem, "b.key": older!.keyPem })).toBe(renewed);
});
