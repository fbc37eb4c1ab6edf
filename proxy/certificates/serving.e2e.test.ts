/** Tests handshakes with stored certificates, from the database file to Node's TLS client. */
import { spawn, spawnSync } from "node:child_process";
import { constants, randomBytes, randomUUID, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { connect, type ConnectionOptions, type EphemeralKeyInfo } from "node:tls";
import { writeFileSync } from "node:fs";
import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { defaultCertificateName } from "#model/rows/kubernetes-ids.ts";
import { HOUR_MS } from "#base/text/duration.ts";
import { HandleSocket } from "../sockets/handle-socket.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { Sockets } from "../sockets/types.ts";
import { makeCustomCertificate as make } from "../testing/custom-certificates.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { publishedForm } from "../tls/core/server-names.ts";
import { TlsAcceptor } from "../tls/tls-acceptor.ts";
import { TlsCertificates } from "../tls/tls-certificates.ts";
import { CertificateLookup } from "./certificate-lookup.ts";
import { EdgeKeyFile, generateEdgeKey, readEdgeKeys, writeEdgeKeys } from "./edge-keys.ts";
import { logExpiringCertificates, ExpirySurveyor } from "./expiry-check.ts";
import { RecordReader } from "./record-reader.ts";
import type { CertificateSource } from "./records.ts";
import { memoryCertificateStore } from "./store-fixture.ts";
import { StoredCertificates } from "./stored-certificates.ts";
import { ThreadBus } from "../threads/thread-bus.ts";
import { FIND_CERTIFICATE, FIND_TLS_CHALLENGE, RECORDS_CHANGED } from "./topics.ts";

const issuer = await make({ subject: "CN=Intermediate" });

afterEach(() => void vi.useRealTimers());

describe.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])("with $name sockets", (sockets) => {
  test("a file comes first, then an upload, ACME, a wildcard and the default file", async () => {
    const edge = await start(sockets, { fileFor: "file.a.test" });
    await edge.add("stored", "file.a.test");
    await edge.add("acme", "both.a.test", { source: "acme" });
    await edge.add("uploaded", "both.a.test", { hours: 1 });
    await edge.add("wildcard", "*.a.test");
    const names = ["file.a.test", "BOTH.a.test", "x.a.test", "x.y.a.test"];
    const served = await Promise.all(names.map((name) => edge.served(name)));
    expect(served).toEqual(["file", "uploaded", "wildcard", "file"]);
    expect((await edge.visit({ servername: "x.a.test" })).issuer).toBe("CN=Intermediate");
    skip(2 * HOUR_MS);
    expect(await edge.served("both.a.test")).toBe("acme");
  });

  test("certificates are cached until their row changes, and an unknown name gets an alert", async () => {
    const edge = await start(sockets);
    await expect(edge.served("a.test")).rejects.toThrow(/unrecognized name/);
    await edge.add("first", "a.test");
    expect([await edge.served("a.test"), await edge.served("a.test")]).toEqual(["first", "first"]);
    expect(edge.lookups).toEqual(["none", "none", "found"]);
    await edge.add("second", "a.test");
    expect(await edge.served("a.test")).toBe("second");
    await edge.store.removeCertificate("a.test", "uploaded");
    await edge.changed("a.test");
    // The cache must drop the certificate even if no client requests it again.
    await expect.poll(() => edge.lookups.slice(3), { timeout: 20_000 }).toEqual(["found", "none"]);
    await expect(edge.served("a.test")).rejects.toThrow(/unrecognized name/);
    // The deletion left no entry behind, so that handshake needed a lookup.
    expect(edge.lookups.slice(5)).toEqual(["none"]);
  });

  test("a stored default certificate serves unknown names and clients without SNI", async () => {
    const defaultName = defaultCertificateName("ams");
    const edge = await start(sockets, { defaultName });
    const { pem: chain, keyPem: key } = await make({ subject: "CN=default", names: ["*.a.test"] });
    await edge.store.putCertificate(defaultName, "uploaded", { chain, key });
    await edge.add("own", "own.a.test");
    const served = await Promise.all(["own.a.test", "x.a.test", "b.test", ""].map(edge.served));
    expect(served).toEqual(["own", "default", "default", "default"]);
  });

  test("a client without SNI gets the stored certificate of the address that it has dialed, and no other", async () => {
    const edge = await start(sockets, { fileFor: "a.test" });
    await edge.add("other address", "127.0.0.2");
    await edge.add("numeric wildcard", "*.0.0.1");
    expect(await edge.served("")).toBe("file");
    await edge.add("address", "127.0.0.1");
    expect([await edge.served(""), await edge.served("b.test")]).toEqual(["address", "file"]);
  });

  test("behind NAT, a client without SNI gets the stored certificate of the public address", async () => {
    const edge = await start(sockets, { publicAddress: "2001:db8::1" });
    await expect(edge.served("")).rejects.toThrow(/unrecognized name/);
    await edge.add("public", "2001:db8::1");
    expect(await edge.served("")).toBe("public");
  });

  test("a slow lookup suspends only its own handshake", async () => {
    const edge = await start(sockets);
    for (const name of ["slow", "fast"]) await edge.add(name, `${name}.test`);
    const slow = edge.served("slow.test");
    expect(await edge.served("fast.test")).toBe("fast");
    edge.finishSlowLookup();
    expect(await slow).toBe("slow");
  });

  test("a row for another edge key is logged, and the cached certificate keeps serving", async () => {
    const edge = await start(sockets);
    await edge.add("good", "a.test");
    expect(await edge.served("a.test")).toBe("good");
    edge.database.exec(`UPDATE patina_certificates SET record = replace(record, '"1.', '"1.ff')`);
    await edge.changed("a.test");
    expect(await edge.served("a.test")).toBe("good");
    expect(edge.logged.join()).toMatch(/certificate-unusable.*encrypted to the edge key ff/);
  });

  test("a client that offers acme-tls/1 gets the challenge certificate, and others do not", async () => {
    const edge = await start(sockets);
    for (const name of ["a.test", "b.test"]) await edge.add("usual", name);
    const acme = ["acme-tls/1"];
    const challenge = await edge.visit({ servername: "a.test", ALPNProtocols: acme });
    expect(challenge).toMatchObject({ subject: "challenge", protocol: "acme-tls/1", body: "" });
    expect(await edge.served("a.test")).toBe("usual");
    const other = { servername: "b.test", ALPNProtocols: acme };
    await expect(edge.visit(other)).rejects.toThrow(/no application protocol/);
    const mixed = await edge.visit({ ...other, ALPNProtocols: [...acme, "http/1.1"] });
    expect(mixed).toMatchObject({ subject: "usual", protocol: "http/1.1", body: "served" });
  });

  test("a hostname of a TCP service gets its stored certificate, and answers a challenge", async () => {
    const edge = await start(sockets, { alpn: "none" });
    await edge.add("usual", "a.test");
    const challenge = await edge.visit({ servername: "a.test", ALPNProtocols: ["acme-tls/1"] });
    expect(challenge).toMatchObject({ subject: "challenge", protocol: "acme-tls/1", body: "" });
    expect(await edge.served("a.test")).toBe("usual");
  });

  test("a ticket resumes on another edge, only for its name and until its key is rotated out", async () => {
    const secret = randomBytes(32);
    const one = await start(TEST_SOCKETS, { fileFor: "*.a.test", secret });
    const two = await start(sockets, { fileFor: "*.a.test", secret });
    const { session } = await one.visit({ servername: "x.a.test" });
    const resumes = async (servername: string) =>
      (await two.visit({ servername, session })).isResumed;
    expect([await resumes("x.a.test"), await resumes("y.a.test")]).toEqual([true, false]);
    const long = `${"x".repeat(40)}.a.test`;
    const ofLong = { session: (await one.visit({ servername: long })).session };
    for (const servername of [long, long.replace("x.", "y.")]) {
      const { isResumed } = await two.visit({ servername, ...ofLong });
      expect(isResumed).toBe(servername === long);
    }
    for (const expected of [true, true, false]) {
      skip(HOUR_MS);
      await two.acceptor.refresh();
      expect(await resumes("x.a.test")).toBe(expected);
    }
  });

  test("a TLS 1.2 client gets no ticket, and TLS 1.3 clients of the same name still resume", async () => {
    const edge = await start(sockets);
    await edge.add("usual", "a.test");
    for (const maxVersion of ["TLSv1.2", "TLSv1.3", "TLSv1.2"] as const) {
      const { session, hasTicket } = await edge.visit({ servername: "a.test", maxVersion });
      const { isResumed } = await edge.visit({ servername: "a.test", maxVersion, session });
      expect(isResumed).toBe(maxVersion === "TLSv1.3");
      if (maxVersion === "TLSv1.2") expect(hasTicket).toBe(false);
    }
  });

  test("a TLS 1.2 client cannot use RSA key exchange", async () => {
    const edge = await start(sockets);
    const { pem: chain, keyPem: key } = await make({
      subject: "CN=rsa",
      names: ["a.test"],
      isRsa: true,
    });
    await edge.store.putCertificate("a.test", "uploaded", { chain, key });
    const visitWith = (ciphers: string) =>
      edge.visit({ servername: "a.test", maxVersion: "TLSv1.2", ciphers });
    await expect(visitWith("kRSA")).rejects.toThrow(/handshake failure/);
    expect((await visitWith("kRSA:ECDHE")).subject).toBe("rsa");
  });

  test("full and resumed handshakes use X25519MLKEM768, even if the client offers to resume without a key exchange", async () => {
    const edge = await start(sockets, { fileFor: "a.test" });
    // Like a browser, the client sends a key share for each of the first two groups.
    const ecdhCurve = "*X25519MLKEM768:*X25519:P-256";
    const client = {
      servername: "a.test",
      ecdhCurve,
      secureOptions: constants.SSL_OP_ALLOW_NO_DHE_KEX,
    };
    const full = await edge.visit(client);
    const resumed = await edge.visit({ ...client, session: full.session });
    expect(full).toMatchObject({ group: "X25519MLKEM768", isResumed: false });
    expect(resumed).toMatchObject({ group: "X25519MLKEM768", isResumed: true });
  });

  test("a ticket permits no early data", async ({ skip: skipTest }) => {
    skipTest(spawnSync("openssl", ["version"]).status !== 0, "openssl is not installed");
    const edge = await start(sockets, { fileFor: "a.test" });
    const args = [
      "s_client",
      "-connect",
      `127.0.0.1:${edge.port}`,
      "-servername",
      "a.test",
      "-ign_eof",
    ];
    const { stdout } = spawn("openssl", args, { stdio: ["ignore", "pipe", "ignore"] });
    expect(await text(stdout)).toContain("Max Early Data: 0\n");
  });
});

test("a certificate that is sealed to a newly added edge key is served without a restart", async () => {
  const edge = await start(TEST_SOCKETS);
  await edge.add("old", "a.test");
  expect(await edge.served("a.test")).toBe("old");
  writeEdgeKeys(edge.keyFile, [generateEdgeKey(), ...readEdgeKeys(edge.keyFile)]);
  await edge.add("new", "b.test");
  expect(await edge.served("b.test")).toBe("new");
});

test("isTlsOff is true only for the app that has set tls: off, and not if a certificate is merely unreadable", async () => {
  const edge = await start(NODE_SOCKETS);
  const record = JSON.stringify({ at: 1, mode: "off", app: "shop" });
  for (const name of ["x.a.test", "x.b.test"])
    edge.database
      .prepare("INSERT INTO patina_certificates (name, kind, record) VALUES (?, 'tls', ?)")
      .run(name, record);
  await edge.add("wildcard", "*.b.test");
  edge.database.exec(`UPDATE patina_certificates SET record = replace(record, '"1.', '"1.ff')`);
  const isOff = async (name: string, app: string) => await edge.stored.isTlsOff(name, name, app);
  expect([await isOff("x.a.test", "shop"), await isOff("x.a.test", "blog")]).toEqual([true, false]);
  expect(await isOff("x.b.test", "shop")).toBe(false);
});

test("the expiry check reports hostnames whose last certificate is in its last sixth", async () => {
  const edge = await start(NODE_SOCKETS);
  await edge.add("short", "short.test", { hours: 6 });
  await edge.add("short", "covered.test", { hours: 6 });
  await edge.add("long", "covered.test", { source: "acme" });
  await edge.add("short", "unpublished.test", { source: "acme", hours: 5 });
  const { counts, firstExpiryMs } = await edge.checkExpiry();
  expect([counts, edge.logged]).toEqual([{ valid: 2, expiring: 0, early: 0, expired: 0 }, []]);
  expect(firstExpiryMs).toBe((await edge.store.get("short.test")).uploaded?.notAfterMs);
  skip(5.5 * HOUR_MS);
  expect((await edge.checkExpiry()).counts).toEqual({
    valid: 1,
    expiring: 1,
    early: 0,
    expired: 0,
  });
  expect(edge.logged.join()).toContain('"count":1,"examples":"short.test"');
});

/** Moves the clock of JavaScript forward. OpenSSL keeps the real time. */
function skip(ms: number): void {
  const now = Date.now() + ms;
  vi.useFakeTimers({ toFake: ["Date"] }).setSystemTime(now);
}

async function start(
  sockets: Sockets,
  options: {
    fileFor?: string;
    secret?: Buffer;
    alpn?: "none";
    defaultName?: string;
    publicAddress?: string;
  } = {},
) {
  const { store, database, directory, keyFile } = memoryCertificateStore({ isOnDisk: true });
  const [logged, lookups]: [string[], string[]] = [[], []];
  const log = createLogger({
    level: "warn",
    nowMs: () => 0,
    write: (line) => void logged.push(line),
  });
  const bus = new ThreadBus({ replica: { node: randomUUID() } });
  const reader = new RecordReader(join(directory, "state.db"));
  const lookup = new CertificateLookup({
    readers: [reader],
    edgeKeys: new EdgeKeyFile(keyFile),
    log,
  });
  const slow = Promise.withResolvers<void>();
  bus.serve(FIND_CERTIFICATE, async (name) => {
    if (name === "slow.test") await slow.promise;
    return lookup.find(name);
  });
  const challenge = await make({ subject: "CN=challenge", names: ["a.test"] });
  bus.serve(FIND_TLS_CHALLENGE, (name) =>
    name === "a.test" ? { chain: challenge.pem, key: challenge.keyPem } : null,
  );
  const stored = new StoredCertificates(bus, (result) => void lookups.push(result));
  let onChanged = (): void => undefined;
  bus.subscribe(RECORDS_CHANGED, () => setImmediate(onChanged));
  const files = options.fileFor === undefined ? [] : [await writeFile(directory, options.fileFor)];
  const ignore = (): void => undefined;
  const acceptor = new TlsAcceptor({
    certificates: new TlsCertificates(files, "TLSv1.2"),
    stored,
    defaultName: options.defaultName,
    publicAddressOf: () => options.publicAddress,
    ticketSecrets: options.secret && (() => [options.secret!]),
    minVersion: "TLSv1.2",
    handshakeMs: 60_000,
    observer: {
      handshakeDone: ignore,
      handshakeFailed: ignore,
      reloadFailed: ignore,
      expiryKnown: ignore,
    },
    log,
    sockets,
  });
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const into = Buffer.alloc(65_536);
  const stop = sockets.accept(server, {
    onAcceptError: (errno) => expect.unreachable(`accept failed with ${errno}`),
    onConnection: (handle) => {
      const socket = new HandleSocket(handle, { buffer: () => into, callback: () => true });
      const onSecure = (): void => {
        socket.write(Buffer.from("served"));
        socket.end();
      };
      acceptor.accept(socket, Buffer.alloc(0), () => ({
        kind: "terminate",
        onSecure,
        ...(options.alpn && { alpn: options.alpn }),
      }));
    },
  });
  onTestFinished(() => {
    for (const part of [acceptor, bus, reader]) part.close();
    stop();
  });
  const changed = (name: string) =>
    new Promise<void>((resolve) => {
      onChanged = resolve;
      bus.publish(RECORDS_CHANGED, [[name, "uploaded"]]);
    });
  return {
    store,
    stored,
    database,
    keyFile,
    port,
    acceptor,
    logged,
    lookups,
    changed,
    finishSlowLookup: () => slow.resolve(),
    checkExpiry: async () => {
      const survey = await new ExpirySurveyor(reader).survey();
      logExpiringCertificates(survey, log);
      return survey;
    },
    visit: (client: ConnectionOptions) => visit({ port, ...client }),
    served: async (servername: string) => (await visit({ port, servername })).subject,
    /** Stores a certificate whose common name is `label`. */
    async add(
      label: string,
      name: string,
      of: { source?: CertificateSource; hours?: number } = {},
    ) {
      const notAfterMs = Date.now() + (of.hours ?? 1_000) * HOUR_MS;
      const leaf = await make({ subject: `CN=${label}`, issuer, names: [name], notAfterMs });
      const certificate = { chain: leaf.pem + issuer.pem, key: leaf.keyPem };
      await store.putCertificate(publishedForm(name), of.source ?? "uploaded", certificate);
      await changed(publishedForm(name));
    },
  };
}

async function writeFile(directory: string, name: string) {
  const notAfterMs = Date.now() + 1_000 * HOUR_MS;
  const { pem, keyPem } = await make({ subject: "CN=file", names: [name], notAfterMs });
  const path = join(directory, "file.pem");
  writeFileSync(path, pem + keyPem);
  return { cert_file: path, key_file: path };
}

/** Completes a handshake and reads until the server closes the connection. */
async function visit(options: ConnectionOptions) {
  const socket = connect({ host: "127.0.0.1", rejectUnauthorized: false, ...options });
  let session: Buffer | undefined;
  socket.on("session", (ticket: Buffer) => (session = ticket));
  await once(socket, "secureConnect");
  const { subject, issuerCertificate } = socket.getPeerCertificate(true);
  const handshake = {
    subject: subject?.CN,
    issuer: issuerCertificate && new X509Certificate(issuerCertificate.raw).subject,
    protocol: socket.alpnProtocol,
    isResumed: socket.isSessionReused(),
    hasTicket: socket.getTLSTicket() !== undefined,
    group: (socket.getEphemeralKeyInfo() as EphemeralKeyInfo).name,
  };
  const body = (await socket.toArray()).join("");
  return { ...handshake, body, session };
}
