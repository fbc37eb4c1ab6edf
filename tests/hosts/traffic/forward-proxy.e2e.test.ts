/** Tests the clients of outside services behind a forward proxy, with a CA that only the system trusts. */
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createSecureServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { send } from "#proxy/control/certificates/acme/ca-connection.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { OtlpClient } from "#proxy/tracing/otlp-client.ts";
import type { ExporterSettings } from "#proxy/tracing/tracing-settings.ts";
import { openS3 } from "#replica/checkpoints/s3-target.ts";
import { checkpointsSection } from "#replica/config.ts";
import { Alerts } from "#watchdog/supervisor/driver/alerts.ts";
import { ALERT_RULES } from "#watchdog/supervisor/supervisor-config.ts";

const ORIGIN = "https://service.test";
const EMPTY_LIST = "<ListBucketResult></ListBucketResult>";
const ROLE =
  "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>" +
  "<AccessKeyId>role-key</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>" +
  "</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
const proxy = createServer();
const paths: string[] = [];
let certificates: TestCertificates;

beforeAll(async () => {
  certificates = await TestCertificates.create();
  const { certificatePem: cert, keyPem: key } = await certificates.issue(["service.test"]);
  const service = createSecureServer({ cert, key }, (request, response) => {
    paths.push(request.url ?? "");
    const body = request.method === "POST" && request.url === "/sts/" ? ROLE : EMPTY_LIST;
    request.resume().on("end", () => response.end(body));
  });
  proxy.on("connect", ({ url }, socket) => {
    socket.on("error", () => socket.destroy());
    if (url === "hanging.test:443") return;
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    service.emit("connection", socket);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const caFile = join(certificates.folder, "system.pem");
  writeFileSync(caFile, certificates.authority);
  vi.stubEnv("SSL_CERT_FILE", caFile);
  vi.stubEnv("https_proxy", `127.0.0.1:${(proxy.address() as AddressInfo).port}`);
  vi.stubEnv("no_proxy", "localhost");
});

afterAll(() => {
  vi.unstubAllEnvs();
  proxy.close();
  certificates.remove();
});

test("ACME uses the proxy and the system's CAs, and verifies the server's name", async () => {
  expect(await callCa(ORIGIN)).toMatchObject({ status: 200 });
  await expect(callCa("https://other.test")).rejects.toThrow("altnames");
});

test("a configured CA file replaces the system's CAs", async () => {
  const other = await TestCertificates.create();
  other.remove();
  await expect(callCa(ORIGIN, other.authority)).rejects.toThrow("certificate");
});

test("a request times out if the proxy never opens the tunnel", async () => {
  await expect(callCa("https://hanging.test", undefined, 100)).rejects.toThrow(/100 ?ms/);
});

test("traces use the proxy and the system's CAs", async () => {
  const client = new OtlpClient({ url: ORIGIN, timeoutMs: 60_000 } as ExporterSettings);
  expect(await client.send(Buffer.from("{}"), 60_000)).toMatchObject({ kind: "accepted" });
  client.close();
});

test("S3 uses the proxy and the system's CAs", async () => {
  const s3 = { endpoint: ORIGIN, access_key_id: "id", secret_access_key: "secret" };
  const { target } = openS3("s3://bucket/", checkpointsSection.parse({ s3 }));
  expect(await target.list()).toEqual([]);
});

test("a role's credentials are requested through the proxy, although the S3 host is exempt from it", async () => {
  const { certificatePem: cert, keyPem: key } = await certificates.issue(["localhost"]);
  const signatures: string[] = [];
  const store = createSecureServer({ cert, key }, ({ headers }, response) => {
    signatures.push(headers.authorization ?? "");
    response.end(EMPTY_LIST);
  });
  await once(store.listen(0, "localhost"), "listening");
  onTestFinished(() => void store.close());
  const tokenFile = join(certificates.folder, "token");
  writeFileSync(tokenFile, "token");
  vi.stubEnv("AWS_WEB_IDENTITY_TOKEN_FILE", tokenFile);
  vi.stubEnv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backup");
  vi.stubEnv("AWS_ENDPOINT_URL_STS", `${ORIGIN}/sts/`);
  vi.stubEnv("AWS_EC2_METADATA_DISABLED", "true");
  const s3 = { endpoint: `https://localhost:${(store.address() as AddressInfo).port}` };
  const { target } = openS3("s3://bucket/", checkpointsSection.parse({ s3 }));
  expect(await target.list()).toEqual([]);
  expect(signatures).toEqual([expect.stringContaining("role-key")]);
});

test("the connection to an HTTPS proxy uses SNI and the system's CAs", async () => {
  const names: unknown[] = [];
  const secureProxy = await useSecureProxy(certificates);
  secureProxy.on("secureConnection", ({ servername }) => names.push(servername));
  expect(await callCa(ORIGIN)).toMatchObject({ status: 200 });
  expect(names).toEqual(["localhost"]);
});

test("an error names an HTTPS proxy if its certificate is untrusted, but not if the service's is invalid", async () => {
  await useSecureProxy(certificates);
  await expect(callCa("https://other.test")).rejects.toThrow(/^(?!.*the proxy).*altnames/);
  const other = await TestCertificates.create();
  onTestFinished(() => other.remove());
  await useSecureProxy(other);
  const expected = /cannot connect to the proxy localhost:\d+: .*certificate/;
  await expect(callCa(ORIGIN)).rejects.toThrow(expected);
  const s3 = { endpoint: ORIGIN, access_key_id: "id", secret_access_key: "secret" };
  const { target } = openS3("s3://bucket/", checkpointsSection.parse({ s3 }));
  await expect(target.list()).rejects.toThrow(expected);
});

test("alerts use the proxy and the system's CAs", async () => {
  const log = createLogger({ level: "error", nowMs: Date.now, write: () => undefined });
  const rules = { ...ALERT_RULES, webhook: `${ORIGIN}/alert` };
  const stateFolder = certificates.folder;
  const alerts = new Alerts({ logs: { 2: log, 3: log }, stateFolder, hostName: "edge", rules });
  alerts.raise({ kind: "signer-failed", subject: "", msg: "a test", fields: {} });
  await alerts.settle(60_000);
  expect(paths).toContain("/alert");
});

/** Starts an HTTPS proxy, and selects it until the test ends. */
async function useSecureProxy(issuer: TestCertificates) {
  const { certificatePem: cert, keyPem: key } = await issuer.issue(["localhost"]);
  const secureProxy = createSecureServer({ cert, key });
  secureProxy.on("connect", (request, socket) => proxy.emit("connect", request, socket));
  await once(secureProxy.listen(0, "localhost"), "listening");
  const before = process.env["https_proxy"];
  onTestFinished(() => void (vi.stubEnv("https_proxy", before), secureProxy.close()));
  vi.stubEnv("https_proxy", `https://localhost:${(secureProxy.address() as AddressInfo).port}`);
  return secureProxy;
}

function callCa(directoryUrl: string, roots?: string, timeoutMs = 60_000) {
  const { signal } = new AbortController();
  return send({ directoryUrl, roots, timeoutMs, signal }, "GET", directoryUrl);
}
