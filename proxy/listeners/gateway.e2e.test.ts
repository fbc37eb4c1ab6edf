/**
 * Tests the gateway, the listener for other regions' edges: which clients it admits as its
 * certificate files change, and its connection limits.
 */
import { connect, type ConnectionOptions } from "node:tls";
import { afterEach, expect, test } from "vitest";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TestClient } from "../testing/test-client.ts";
import { answererOf } from "../testing/test-edge.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("the gateway admits clients of an added CA, rejects those of a removed one, and never resumes a session", async () => {
  const { far, gatewayPort: port, certificates, caFile } = await start();
  const next = await createAuthority();
  const [oldClient, nextClient] = [await identityOf(certificates), await identityOf(next)];
  const trust = async (text: string): Promise<void> => {
    certificates.replace(caFile, text);
    await far.plane.reloadCertificates();
  };
  expect((await visit({ port, ...nextClient })).isServed).toBe(false);
  await trust(`\ufeff${certificates.authority}\n${next.authority}`);
  expect((await visit({ port, ...nextClient })).isServed).toBe(true);
  const { session } = await visit({ port, ...oldClient });
  expect(await visit({ port, ...oldClient, session })).toMatchObject({
    isServed: true,
    isResumed: false,
  });
  await trust(next.authority);
  expect((await visit({ port, ...oldClient })).isServed).toBe(false);
  expect((await visit({ port, ...oldClient, session })).isServed).toBe(false);
  expect((await visit({ port, ...nextClient })).isServed).toBe(true);
});

test("a damaged CA file is logged once by each component that reads it, and the previous CAs stay in use", async () => {
  const { near, far, certificates, caFile } = await start();
  certificates.replace(caFile, "half written");
  for (const edge of [near, far, near, far]) await edge.plane.reloadCertificates();
  expect(answererOf(await near.ask())).toBe("a1");
  // The listener and the client for other gateways both read the file.
  expect(far.logged.filter(({ event }) => event === "certificate-unreadable")).toHaveLength(2);
});

test("after a reload, connections to gateways use the renewed client certificate", async () => {
  const { near, far, certificates, caFile, clientFiles } = await start();
  const next = await createAuthority();
  certificates.replace(caFile, next.authority);
  await far.plane.reloadCertificates();
  // The gateway's server certificate is still issued by the original CA.
  certificates.replace(caFile, certificates.authority);
  const { cert, key } = await identityOf(next);
  certificates.replace(clientFiles.cert_file, cert);
  certificates.replace(clientFiles.key_file, key);
  await near.plane.reloadCertificates();
  expect(answererOf(await near.ask())).toBe("a1");
});

test("the per-client limit applies to a gateway's handshakes, but not to authenticated edges", async () => {
  const { gatewayPort: port, certificates } = await start({
    far: { connections_per_client_max: 1 },
  });
  const identity = await identityOf(certificates);
  for (let count = 0; count < 3; count += 1) {
    expect((await visit({ port, ...identity })).isServed).toBe(true);
  }
  const silent = [await stack.client({ port }), await stack.client({ port })];
  await Promise.race(silent.map((client) => client.closed()));
  expect((await visit({ port, ...identity })).isServed).toBe(false);
});

test("the gateway's certificate does not appear in the HTTPS listener's expiry metric", async () => {
  const { far } = await start();
  expect(far.metrics.value("patina_tls_certificate_expiry_seconds")).toBe(0);
});

async function start(proxy: Parameters<typeof startRegions>[1] = {}) {
  const regions = await startRegions(stack, proxy);
  await regions.far.machine("a1", (_, response) => response.end("served"));
  return regions;
}

async function createAuthority(): Promise<TestCertificates> {
  const authority = await TestCertificates.create();
  authority.remove();
  return authority;
}

async function identityOf(authority: TestCertificates) {
  const { certificatePem: cert, keyPem: key } = await authority.issueClient();
  return { cert, key };
}

/** Sends a request as another region's edge would, and leaves the connection open. */
async function visit(options: ConnectionOptions) {
  const socket = connect({ host: "127.0.0.1", rejectUnauthorized: false, ...options });
  stack.defer(() => void socket.destroy());
  let session: Buffer | undefined;
  socket.on("session", (ticket: Buffer) => (session = ticket));
  const client = new TestClient(socket);
  client.write("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
  const isServed = await client.response().then(
    ({ body }) => body === "served",
    () => false,
  );
  return { isServed, session, isResumed: isServed && socket.isSessionReused() };
}
