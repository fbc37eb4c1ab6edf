/** Tests client certificates through real handshakes, on the addon and on Node's sockets. */
import { webcrypto, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage, type RequestListener } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { text } from "node:stream/consumers";
import { connect, type ConnectionOptions, type TLSSocket } from "node:tls";
import { afterAll, afterEach, expect, test, vi } from "vitest";
import { allowHandshakeBytes } from "#base/net/outbound.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import {
  type CustomCertificate,
  type CustomCertificateOptions,
  makeCustomCertificate,
} from "../../testing/custom-certificates.ts";
import { TestCertificates } from "../../testing/test-certificates.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TEST_SOCKETS } from "../../testing/test-sockets.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const servers = await TestCertificates.create();
afterAll(() => servers.remove());
const SERVER_FILES = await servers.write("site", ["a.test", "b.test", "*.a.test"]);
const TLS = { tls: { addr: "127.0.0.1:0", certificates: [SERVER_FILES] } };

const ROOT = await makeCustomCertificate({ subject: "CN=Root", caDepth: 1 });
const OTHER_ROOT = await makeCustomCertificate({ subject: "CN=Other", caDepth: 1 });
const ADA = await issue(ROOT);
const EVE = await issue(OTHER_ROOT);
const VERSIONS = ["TLSv1.2", "TLSv1.3"] as const;

test.each(VERSIONS)(
  "over %s, the machine receives the verified certificate and no forged one",
  async (maxVersion) => {
    const edge = await edgeWith(ROOT.pem);
    const forged = {
      "client-cert": ":Zm9yZ2Vk:",
      Client_Cert: "forged",
      "client-cert-chain": "forged",
    };
    const response = await send(await open(edge, { ...keysOf(ADA), maxVersion }), {
      headers: forged,
    });
    expect(response).toMatchObject({ answerer: "m", identity: headerOf(ADA) });
    expect(response.body).not.toMatch(/forged/);
    const anonymous = await send(await open(edge, { maxVersion }), { headers: forged });
    expect(anonymous.answerer).toBe("CLIENT_CERT_REQUIRED");
  },
);

test.each([
  ["max-age=600", ["ada", undefined, "ada", undefined]],
  ["public, max-age=600", ["ada", "ada", "ada", "ada"]],
])(
  "with the cache and %s, a certificate's response is shared only if it is public",
  async (control, expected) => {
    const edge = await edgeWith([]);
    const client_certificates = [{ ca: ROOT.pem, optional: true }];
    const response_headers = { "cache-control": control };
    edge.apply([settingsRow({ client_certificates, response_headers, cache: true })]);
    const seen = [];
    for (const keys of [keysOf(ADA), {}, keysOf(ADA), {}])
      seen.push((await send(await open(edge, keys))).identity?.replace(headerOf(ADA), "ada"));
    expect(seen).toEqual(expected);
    expect((await edge.ask()).headers.get("cache-status")).not.toContain("hit");
  },
);

test("certificates that a CA has not issued for this purpose and time get 403 with the reason", async () => {
  const edge = await edgeWith(ROOT.pem);
  const impostor = await makeCustomCertificate({ subject: ROOT.subject, caDepth: 1 });
  const lastCa = await issue(ROOT, { subject: "CN=Last", caDepth: 0 });
  const tooDeep = await issue(lastCa, { subject: "CN=Too deep", caDepth: 0 });
  const cases: [reason: string, chain: CustomCertificate[]][] = [
    ["UNABLE_TO_", [EVE]],
    ["CERT_SIGNATURE_FAILURE", [await issue(impostor)]],
    ["CERT_HAS_EXPIRED", [await issue(ROOT, { notAfterMs: Date.now() - 30_000 })]],
    ["CERT_NOT_YET_VALID", [await issue(ROOT, { notBeforeMs: Date.now() + 3_600_000 })]],
    ["INVALID_PURPOSE", [await issue(ROOT, { purpose: "serverAuth" })]],
    ["INVALID_", [await issue(ADA, { subject: "CN=Issued by a client" }), ADA]],
    ["PATH_LENGTH_EXCEEDED", [await issue(tooDeep), tooDeep, lastCa]],
    ["CERT_TOO_LARGE", [await issue(ROOT, { names: Array(100).fill(`${"n".repeat(60)}.test`) })]],
  ];
  for (const [reason, chain] of cases) {
    const { answerer, body } = await send(await open(edge, keysOf(...chain)));
    expect([answerer, body]).toEqual(["CLIENT_CERT_INVALID", expect.stringContaining(reason)]);
  }
});

test("an intermediate CA in the bundle admits its own clients, but not those of its root", async () => {
  const intermediate = await issue(ROOT, { subject: "CN=Devices", caDepth: 0 });
  const device = await issue(intermediate);
  const edge = await edgeWith(intermediate.pem);
  expect((await send(await open(edge, keysOf(device)))).answerer).toBe("m");
  expect((await send(await open(edge, keysOf(ADA)))).answerer).toBe("CLIENT_CERT_INVALID");
  edge.apply([settingsRow({ client_certificates: ROOT.pem })]);
  expect((await send(await open(edge, keysOf(device, intermediate)))).answerer).toBe("m");
});

test("each hostname has its own rule, and an unlisted hostname receives no identity", async () => {
  const edge = await edgeWith([
    { hostnames: ["API.a.test."], ca: ROOT.pem },
    { hostnames: ["*.a.test"], ca: OTHER_ROOT.pem, optional: true },
  ]);
  const resultOf = async (host: string, ...chain: CustomCertificate[]) => {
    const socket = await open(edge, { ...keysOf(...chain), servername: host });
    const { answerer, identity } = await send(socket, { host: `${host.toUpperCase()}.:443` });
    return identity ?? answerer;
  };
  expect(await resultOf("api.a.test", ADA)).toBe(headerOf(ADA));
  expect(await resultOf("api.a.test", EVE)).toBe("CLIENT_CERT_INVALID");
  expect(await resultOf("api.a.test")).toBe("CLIENT_CERT_REQUIRED");
  expect(await resultOf("www.a.test", EVE)).toBe(headerOf(EVE));
  expect(await resultOf("www.a.test", ADA)).toBe("CLIENT_CERT_INVALID");
  expect(await resultOf("www.a.test")).toBe("m");
  expect(await resultOf("a.test", ADA)).toBe("m");
});

test("a wildcard rule covers every spelling of a host that the wildcard hostname serves", async () => {
  const edge = await edgeWith([{ hostnames: ["*.a.test"], ca: ROOT.pem }]);
  for (const host of [".a.test", ".a.test.", "*.a.test", "%78.a.test", "x.a.test.."])
    expect([host, answererOf(await edge.ask("/", { host }))]).toEqual([
      host,
      "CLIENT_CERT_REQUIRED",
    ]);
});

test("a CA whose key is slow to verify with is rejected", async () => {
  const { pem } = await issue(ROOT, { caDepth: 0, publicKey: await slowKey() });
  expect(answererOf(await (await edgeWith(pem)).ask("/"))).toBe("ACCESS_RULE_INVALID");
});

test.runIf(TEST_SOCKETS.name === "native")(
  "a chain with a key that is slow to verify with fails the handshake",
  async () => {
    const edge = await edgeWith(ROOT.pem);
    const caWith = (options: object) => issue(ROOT, { subject: "CN=CA", caDepth: 0, ...options });
    const openWith = async (ca: CustomCertificate) =>
      open(edge, { ...keysOf(ADA, ca), maxVersion: "TLSv1.2" });
    expect((await send(await openWith(await caWith({ isRsa: true })))).answerer).toBe("m");
    const slow = await caWith({ publicKey: await slowKey() });
    await expect(openWith(slow)).rejects.toThrow(/alert|disconnected|ECONNRESET/);
  },
);

test("a connection for another name gets 421 and stays open, even if its app trusts the same CA", async () => {
  const edge = await edgeWith(ROOT.pem);
  await edge.machine("of-b", echo, { app: "b" });
  for (const [settings, client] of [
    [{}, ADA],
    [{ client_certificates: OTHER_ROOT.pem }, EVE],
    [{ client_certificates: ROOT.pem }, ADA],
  ] as const) {
    edge.apply([settingsRow(settings, "b")]);
    const session = await openHttp2(edge, { ...keysOf(client), servername: "b.test" });
    expect((await ask(session, { ":authority": "a.test" })).headers).toMatchObject({
      ":status": 421,
      "patina-error": "CLIENT_CERT_OTHER_NAME",
    });
    expect((await ask(session, { ":authority": "b.test" })).headers["x-machine"]).toBe("of-b");
  }
  const withoutName = await open(edge, { ...keysOf(ADA), servername: "" });
  expect((await send(withoutName)).answerer).toBe("CLIENT_CERT_OTHER_NAME");
});

test.each(VERSIONS)(
  "over %s, no session is resumed for a hostname with client certificates",
  async (maxVersion) => {
    const edge = await edgeWith(null);
    const sessionOf = async (options: ConnectionOptions): Promise<Buffer | undefined> => {
      let session: Buffer | undefined;
      const socket = await open(edge, { ...options, maxVersion }, (one) => (session = one));
      expect((await send(socket)).answerer).toBe("m");
      return session;
    };
    const earlier = await sessionOf({});
    // Sessions of TLS 1.2 are not resumed for any hostname.
    expect((await open(edge, { session: earlier, maxVersion })).isSessionReused()).toBe(
      maxVersion === "TLSv1.3",
    );
    edge.apply([settingsRow({ client_certificates: ROOT.pem })]);
    for (const session of [earlier, await sessionOf(keysOf(ADA))]) {
      const socket = await open(edge, { session, maxVersion });
      expect(socket.isSessionReused()).toBe(false);
      expect((await send(socket)).answerer).toBe("CLIENT_CERT_REQUIRED");
    }
  },
);

test("adding a CA keeps open connections, and removing one closes them", async () => {
  const edge = await edgeWith(ROOT.pem);
  const session = await openHttp2(edge, keysOf(ADA));
  const socket = await open(edge, keysOf(ADA));
  edge.apply([settingsRow({ client_certificates: OTHER_ROOT.pem + ROOT.pem })]);
  expect((await ask(session, { ":authority": "a.test" })).headers["x-machine"]).toBe("m");
  edge.apply([settingsRow({ client_certificates: OTHER_ROOT.pem })]);
  const goAway = once(session, "goaway");
  const call = { ":authority": "a.test", ":method": "POST", "content-type": "application/grpc" };
  expect((await ask(session, call, "")).headers).toMatchObject({
    "grpc-status": "14",
    "patina-error": "CLIENT_CERT_OUTDATED",
  });
  await goAway;
  expect(await send(socket)).toMatchObject({
    answerer: "CLIENT_CERT_OUTDATED",
    connection: "close",
  });
});

test("a connection that is older than the setting, or outlives its certificate, must be replaced", async () => {
  const edge = await edgeWith(null);
  const older = await open(edge, keysOf(ADA));
  edge.apply([settingsRow({ client_certificates: { ca: ROOT.pem, optional: true } })]);
  expect((await send(older)).answerer).toBe("CLIENT_CERT_OUTDATED");
  const session = await openHttp2(edge, keysOf(ADA));
  expect((await ask(session, { ":authority": "a.test" })).headers["x-machine"]).toBe("m");
  vi.spyOn(Date, "now").mockReturnValue(Date.now() + 2 * 86_400_000);
  expect((await ask(session, { ":authority": "a.test" })).headers[":status"]).toBe(421);
});

test("plain HTTP is denied, also for a trusted proxy that names a certificate", async () => {
  const edge = await edgeWith(ROOT.pem, { trusted_proxies: ["127.0.0.1"] });
  const headers = {
    "client-cert": headerOf(ADA),
    "x-forwarded-proto": "https",
    "x-forwarded-authenticated": "certificate;a",
  };
  expect(answererOf(await edge.ask("/", { headers }))).toBe("CLIENT_CERT_REQUIRED");
  edge.apply([settingsRow({ client_certificates: { ca: ROOT.pem, optional: true } })]);
  expect(JSON.parse((await edge.ask("/", { headers })).body)).not.toHaveProperty("client-cert");
  edge.apply([settingsRow({})]);
  expect(JSON.parse((await edge.ask("/", { headers })).body)["client-cert"]).toBe(headerOf(ADA));
});

test("an app without the setting never receives Client-Cert from an ordinary client", async () => {
  const edge = await edgeWith(null);
  const headers = { "client-cert": "forged", client_cert_chain: "forged" };
  expect((await edge.ask("/", { headers })).body).not.toContain("forged");
  const { body } = await ask(await http2Client(stack, edge), {
    ":authority": "a.test",
    ...headers,
  });
  expect(body.toString()).toMatch(/^(?!.*forged).*x-forwarded-for/);
});

test("another app's rule leads to a protected app only with a certificate from that app's CAs", async () => {
  const edge = await edgeWith(null);
  await edge.machine("of-b", echo, { app: "b" });
  const rules = [{ hostnames: ["api.a.test"], ca: ROOT.pem }];
  edge.apply([settingsRow({ client_certificates: rules, route_from: ["b"] })]);
  const resultOf = async (ca: string | null, client: CustomCertificate) => {
    edge.apply([settingsRow({ client_certificates: ca, routes: [{ to: { app: "a" } }] }, "b")]);
    const socket = await open(edge, { ...keysOf(client), servername: "b.test" });
    const { answerer, identity } = await send(socket, { host: "b.test" });
    return [answerer, identity];
  };
  expect(await resultOf(null, ADA)).toEqual(["CLIENT_CERT_REQUIRED", undefined]);
  expect(await resultOf(OTHER_ROOT.pem, EVE)).toEqual(["CLIENT_CERT_REQUIRED", undefined]);
  expect(await resultOf(OTHER_ROOT.pem + ROOT.pem, EVE)).toEqual([
    "CLIENT_CERT_REQUIRED",
    undefined,
  ]);
  expect(await resultOf(ROOT.pem, ADA)).toEqual(["m", headerOf(ADA)]);
});

test("another region receives the identity, and denies requests that the first edge has not checked", async () => {
  const { near, far } = await startRegions(stack, { near: TLS });
  await far.machine("m", echo);
  far.apply([settingsRow({ client_certificates: ROOT.pem })]);
  const headers = { "client-cert": headerOf(ADA), "x-forwarded-authenticated": "certificate;a" };
  expect((await send(await open(near), { headers })).answerer).toBe("CLIENT_CERT_REQUIRED");
  near.apply([settingsRow({ client_certificates: ROOT.pem })]);
  expect((await send(await open(near, keysOf(ADA)))).identity).toBe(headerOf(ADA));
});

test("a response that varies by the certificate is marked as varying by everything", async () => {
  const edge = await edgeWith(ROOT.pem);
  const varyOf = async (vary: string) =>
    (await send(await open(edge, keysOf(ADA)), { headers: { "x-vary": vary } })).vary;
  expect(await varyOf("Origin, Client-Cert")).toBe("*");
  expect(await varyOf("Origin")).toBe("Origin");
});

test("a stored bundle that cannot be read denies every request", async () => {
  const edge = await edgeWith("not PEM");
  expect((await send(await open(edge, keysOf(ADA)))).answerer).toBe("ACCESS_RULE_INVALID");
});

function issue(issuer: CustomCertificate, options: Partial<CustomCertificateOptions> = {}) {
  return makeCustomCertificate({ subject: "CN=Client", issuer, ...options });
}

/** Returns an RSA key whose exponent is almost as long as its modulus. */
function slowKey(): Promise<webcrypto.CryptoKey> {
  const [n, e] = [256, 255].map((bytes) => Buffer.alloc(bytes, 0xab).toString("base64url"));
  const jwk = { kty: "RSA", n, e } as webcrypto.JsonWebKey;
  const algorithm = { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" };
  return webcrypto.subtle.importKey("jwk", jwk, algorithm, true, ["verify"]);
}

function keysOf(...chain: CustomCertificate[]): ConnectionOptions {
  return chain[0] ? { key: chain[0].keyPem, cert: chain.map(({ pem }) => pem).join("") } : {};
}

function headerOf({ pem }: CustomCertificate): string {
  return `:${new X509Certificate(pem).raw.toString("base64")}:`;
}

function echo(...[request, response]: Parameters<RequestListener>): void {
  response.setHeader("vary", request.headers["x-vary"] ?? "origin");
  response.end(JSON.stringify(request.headers));
}

async function edgeWith(rules: unknown, proxy: Parameters<typeof TestEdge.start>[1] = {}) {
  const edge = await TestEdge.start(stack, { ...TLS, ...proxy });
  await edge.machine("m", echo);
  edge.apply([
    rowOf("hostnames", ["*.a.test"], { hostname: "*.a.test", app_id: "a" }),
    settingsRow({ client_certificates: rules }),
  ]);
  return edge;
}

async function open(
  edge: TestEdge,
  options: ConnectionOptions = {},
  onSession: (session: Buffer) => void = () => undefined,
): Promise<TLSSocket> {
  const place = { host: "127.0.0.1", port: edge.portByListener.get("HTTPS") ?? 0 };
  const trust = { ca: servers.authority, checkServerIdentity: () => undefined };
  const socket = connect({ ...place, ...trust, servername: "a.test", ...options });
  stack.defer(() => void socket.destroy());
  socket.on("session", onSession);
  await once(socket, "secureConnect");
  return socket;
}

async function openHttp2(edge: TestEdge, options: ConnectionOptions) {
  const socket = await open(edge, { ...options, ALPNProtocols: ["h2"] });
  const session = connectHttp2("https://a.test", { createConnection: () => socket });
  stack.defer(() => session.destroy());
  await once(session, "remoteSettings");
  return session;
}

/** Sends one HTTP/1.1 request. `identity` is the `Client-Cert` header that the machine has received. */
async function send(socket: TLSSocket, { host = "a.test", headers: more = {} } = {}) {
  const all = { host, connection: "keep-alive", ...more };
  allowHandshakeBytes(socket);
  const request = httpRequest({ createConnection: () => socket, headers: all }).end();
  const [response] = (await once(request, "response")) as [IncomingMessage];
  const { headers } = response;
  const body = await text(response);
  return {
    body,
    answerer: headers["x-machine"] ?? headers["patina-error"],
    identity: response.statusCode === 200 ? (JSON.parse(body)["client-cert"] as string) : undefined,
    connection: headers.connection,
    vary: headers.vary,
  };
}
