/** Tests the handshakes, addresses, limits and shutdown of HTTP/3 connections, with real clients. */
import { X509Certificate } from "node:crypto";
import type { RequestListener, ServerResponse } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, test, vi } from "vitest";
import { BLOCK_LIST_ROWS, changeColumns } from "#model/rows/block-list.ts";
import { ProcessLimits } from "#proxy/exchange/core/process-limits.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { TlsAcceptor } from "#proxy/tls/tls-acceptor.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { HTTP3_CLIENTS, type Http3Connection } from "./clients.ts";
import { echo, POLL, seenBy, useHttp3Edges } from "./test-edges.ts";
import { LossyRelay } from "./lossy-relay.ts";

const { certificates, stack, start } = await useHttp3Edges();
afterEach(() => void vi.restoreAllMocks());

/** quic-go acts on a stateless reset before it reads a CONNECTION_CLOSE that has arrived earlier. */
const REFUSED = /CONNECTION_REFUSED|stateless reset/;

for (const name of HTTP3_CLIENTS) {
  describe(`an HTTP/3 connection from ${name}`, needs(name), () => {
    test("gets the certificate of its server name", async () => {
      const { connect } = await start();
      const caFile = certificates.files("ca").cert_file;
      certificates.replace(caFile, certificates.authority);
      for (const serverName of ["a.test", "b.test"]) {
        expect((await connect(name, { serverName, caFile })).certificateNames).toEqual([
          serverName,
        ]);
      }
    });

    test("is established after a Retry when the edge has too many unvalidated handshakes", async () => {
      const { connect, count } = await start({ handshakeLimits: { unvalidatedMax: 0 } });
      expect((await (await connect(name)).fetch()).status).toBe(200);
      await expect.poll(() => count(STATELESS, "retry"), POLL).toBeGreaterThan(0);
    });

    test("is checked against the IP rules with its new address after a migration", async () => {
      const { connect, edge } = await start();
      edge.apply([settingsRow({ ip_allow: ["127.0.0.1", "127.0.0.2"] })]);
      const connection = await connect(name);
      const addressOf = async () => {
        const response = await connection.fetch();
        return response.status === 200
          ? seenBy(response).headers["x-forwarded-for"]
          : response.status;
      };
      expect(await addressOf()).toBe("127.0.0.1");
      await connection.migrate("127.0.0.2");
      expect(await addressOf()).toBe("127.0.0.2");
      await connection.migrate("127.0.0.3");
      expect(await addressOf()).toBe(403);
    });

    test("must present a certificate for an app that requires one, also when it is coalesced", async () => {
      const { connect, edge } = await start();
      const other = await TestCertificates.create();
      stack.defer(() => other.remove());
      edge.apply([settingsRow({ client_certificates: certificates.authority })]);
      const [ada, eve] = [await clientFilesOf(certificates), await clientFilesOf(other)];
      const send = async (options: object) =>
        (await connect(name, options)).fetch({ authority: "a.test" });
      const errorOf = async (options: object) => (await send(options)).headers["patina-error"];
      expect(seenBy(await send(ada.files)).headers["client-cert"]).toBe(`:${ada.base64}:`);
      expect(await errorOf({})).toBe("CLIENT_CERT_REQUIRED");
      expect(await errorOf(eve.files)).toMatch(/CLIENT_CERT_(INVALID|REQUIRED)/);
      expect(await errorOf({ ...ada.files, serverName: "b.test" })).toBe("CLIENT_CERT_OTHER_NAME");
    });

    test("finishes its request during a drain, and is then closed without an error", async () => {
      const arrived = Promise.withResolvers<ServerResponse>();
      const { connect, edge } = await start({
        machine: (_, response) => arrived.resolve(response),
      });
      const connection = await connect(name);
      const fetched = connection.fetch();
      const response = await arrived.promise;
      const drained = edge.plane.drain(POLL.timeout);
      // The response follows the final GOAWAY.
      await sleep(1_300);
      response.end(Buffer.alloc(200_000));
      expect([(await fetched).body.length, await drained]).toEqual([200_000, 0]);
      expect(await connection.closed()).toMatch(/0x100/);
    });
  });
}

test("an HTTP/3 connection from quic-go uses X25519MLKEM768", needs("quic-go"), async () => {
  const connection = await (await start()).connect("quic-go");
  expect([connection.group, (await connection.fetch()).status]).toEqual(["X25519MLKEM768", 200]);
});

describe("an HTTP/3 connection", needs("aioquic"), () => {
  test.each(["AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305_SHA256"])(
    "works with %s across key updates",
    async (cipher) => {
      const connection = await (await start()).connect("aioquic", { cipher });
      expect(connection.cipher).toContain(cipher);
      for (let round = 0; round < 3; round += 1) {
        expect(String((await connection.fetch({ body: `round ${round}` })).body)).toBe(
          `round ${round}`,
        );
        // A client must wait for three probe timeouts between key updates (RFC 9001 section 6.5).
        await sleep(150);
        await connection.updateKeys();
      }
    },
  );

  test("delays requests from an address that is never validated until the client returns", async () => {
    const { connect, count } = await start({ machine: reportAddress });
    const connection = await connect("aioquic");
    expect(await reportedAddress(connection)).toBe("127.0.0.1");
    await connection.ignorePathChallenges();
    await connection.migrate("127.0.0.2");
    const delayed = reportedAddress(connection);
    // The addon starts a POST without a length after 500 ms, even if no further packet arrives.
    await connection.open({ method: "POST", hasBody: true });
    await sleep(700);
    expect(count("patina_http3_requests_total")).toBe(1);
    await connection.returnTo("127.0.0.1");
    expect([await reportedAddress(connection), await delayed]).toEqual(["127.0.0.1", "127.0.0.1"]);
  });

  test("serves no request from a new address whose validation is aborted", async () => {
    const { connect, count } = await start({ machine: reportAddress });
    const connection = await connect("aioquic");
    expect(await reportedAddress(connection)).toBe("127.0.0.1");
    await connection.ignorePathChallenges();
    await connection.migrate("127.0.0.2");
    await connection.open();
    // Without a connection ID for the old path, ngtcp2 aborts the validation and stays on the new path.
    await connection.retireConnectionIds();
    await connection.open();
    await sleep(300);
    expect(count("patina_http3_requests_total")).toBe(1);
    expect(count("patina_http3_migrations_total")).toBe(0);
  });

  test("that returns to a validated path gets that address without another validation", async () => {
    const connection = await (await start({ machine: reportAddress })).connect("aioquic");
    for (const address of ["127.0.0.2", "127.0.0.3"]) {
      await connection.migrate(address);
      expect(await reportedAddress(connection)).toBe(address);
    }
    await connection.ignorePathChallenges();
    for (const address of ["127.0.0.2", "127.0.0.1"]) {
      await connection.returnTo(address);
      expect(await reportedAddress(connection)).toBe(address);
    }
  });

  test("resumes a session only for the name that issued its ticket", async () => {
    const { connect, count } = await start();
    const first = await connect("aioquic");
    await expect.poll(() => first.hasTicket(), POLL).toBe(true);
    const resumed = await connect("aioquic", { resumes: first.id });
    expect([resumed.certificateNames, (await resumed.fetch()).status]).toEqual([[], 200]);
    const other = await connect("aioquic", { resumes: first.id, serverName: "b.test" });
    expect(other.certificateNames).toEqual(["b.test"]);
    expect(count("patina_tls_handshakes_total", "resumed")).toBe(1);
  });

  test("gets a ticket that permits no early data", async () => {
    const connection = await (await start()).connect("aioquic");
    await expect.poll(() => connection.hasTicket(), POLL).toBe(true);
    expect(await connection.allowsEarlyData()).toBe(false);
  });

  test("neither resumes a session nor gets a ticket once its app requires client certificates", async () => {
    const { connect, edge } = await start();
    const first = await connect("aioquic");
    await expect.poll(() => first.hasTicket(), POLL).toBe(true);
    edge.apply([settingsRow({ client_certificates: certificates.authority })]);
    const anonymous = await connect("aioquic", { resumes: first.id });
    expect(anonymous.certificateNames).toEqual(["a.test"]);
    expect((await anonymous.fetch()).headers["patina-error"]).toBe("CLIENT_CERT_REQUIRED");
    const { files } = await clientFilesOf(certificates);
    const known = await connect("aioquic", { resumes: first.id, ...files });
    expect([(await known.fetch()).status, await known.hasTicket()]).toEqual([200, false]);
  });

  test("whose unacknowledged response heads exceed the libraries' memory limit is closed", async () => {
    const responses: ServerResponse[] = [];
    const { connect, count, port } = await start({
      machine: (_, response) => responses.push(response),
      proxy: { head_bytes_max: 1_048_576 },
    });
    using relay = await LossyRelay.start({ targetPort: port, loss: 0 });
    const connection = await connect("aioquic", { port: relay.port });
    for (let opened = 0; opened < 30; opened += 1) await connection.open();
    await expect.poll(() => responses.length, POLL).toBe(30);
    [relay.loss, relay.passesToServer] = [1, true];
    for (const response of responses) response.setHeader("x-large", "x".repeat(1_000_000)).end();
    // The limit is checked when a packet arrives. The client keeps retransmitting this request.
    await connection.open();
    await expect.poll(() => count("patina_http_refusals_total", "HTTP3_LOAD"), POLL).toBe(1);
    expect((await (await connect("aioquic")).fetch({ authority: "none.test" })).status).toBe(404);
  });

  test("that cancels too many requests is closed", async () => {
    const { connect, count } = await start();
    const connection = await connect("aioquic");
    await connection.resetStreams(20_000);
    expect(await connection.closed()).toMatch(/0x107/);
    expect(count("patina_http_refusals_total", "HTTP3_RESETS")).toBe(1);
  });

  test("whose incomplete header sections expand to too much memory is closed", async () => {
    const { connect, count } = await start({ proxy: { head_bytes_max: 65_536 } });
    const connection = await connect("aioquic");
    // The frame declares 4,000 bytes. Each 0xfa refers to a field of about 70 bytes in QPACK's static table.
    const head = Buffer.concat([Buffer.of(0x01, 0x4f, 0xa0, 0, 0), Buffer.alloc(700, 0xfa)]);
    await connection.sendRaw(4, head);
    expect((await connection.fetch()).status).toBe(200);
    await connection.sendRaw(8, head);
    expect(await connection.closed()).toMatch(/0x107/);
    expect(count("patina_http_refusals_total", "HTTP3_LOAD")).toBe(1);
  });

  test.each([
    ["a space in the path", { path: "/ HTTP/1.1" }],
    ["Transfer-Encoding", { headers: { "transfer-encoding": "chunked" }, body: "0\r\n\r\n" }],
    ["a body longer than its length", { headers: { "content-length": "1" }, body: "ab" }],
    ["a Host that contradicts the authority", { headers: { host: "b.test" } }],
    ["an extended CONNECT", { method: "CONNECT", headers: { ":protocol": "websocket" } }],
  ])("never passes on %s, and stays usable", async (_title, request) => {
    const complete: string[] = [];
    const machine: RequestListener = (incoming, response) => {
      incoming.on("end", () => complete.push(incoming.rawHeaders.join()));
      echo(incoming, response);
    };
    const connection = await (await start({ machine })).connect("aioquic");
    const outcome = await connection.fetch(request).then(({ status }) => String(status), String);
    expect([outcome, complete]).toEqual([expect.stringMatching(/^400|reset with.*0x10e/), []]);
    expect((await connection.fetch()).status).toBe(200);
  });

  test.each([
    ["a URL of 70 KB", { path: `/${"a".repeat(70_000)}` }],
    ["a header of 600 KB", { headers: { "x-large": "~".repeat(600_000) } }],
  ])("responds to %s with 431, and continues its other requests", async (_title, request) => {
    const connection = await (await start()).connect("quic-go");
    const other = await connection.open({ method: "POST", hasBody: true });
    expect((await connection.fetch(request)).status).toBe(431);
    await other.end();
    expect((await other.response()).status).toBe(200);
  });

  test("delivers a rejection, and continues its other requests, when the client ends that upload early", async () => {
    const { connect, edge } = await start();
    edge.apply([settingsRow({ body_bytes_max: 1_000 })]);
    const connection = await connect("aioquic");
    const other = await connection.open({ method: "POST", hasBody: true });
    // The edge never sends STOP_SENDING to Chromium, so the client can end its upload however late.
    const headers = { "content-length": "5000", "user-agent": "Chrome/150.0" };
    const rejected = await connection.open({ method: "PUT", headers, hasBody: true });
    expect((await rejected.response()).status).toBe(413);
    await rejected.end();
    expect(String((await rejected.read()).body)).toContain("too large");
    await expect(
      connection.fetch({ headers: { "content-length": "9" }, body: "short" }),
    ).rejects.toThrow(/reset with/);
    await other.end();
    expect((await other.response()).status).toBe(200);
  });

  test("drops a header whose value has a line break", async () => {
    const connection = await (await start()).connect("aioquic");
    const response = await connection.fetch({ headers: { "x-bad": "1\r\nx-bad-too: 2" } });
    expect(Object.keys(seenBy(response).headers).join()).not.toContain("x-bad");
  });

  test("sends a client at most three times its bytes until it has proved its address", async () => {
    const names = Array.from({ length: 300 }, (_, at) => `name-${at}.of-a-large-certificate.test`);
    const large = await certificates.write("large", ["a.test", ...names]);
    const { connect, port } = await start({
      proxy: { tls: { addr: "127.0.0.1:0", certificates: [large] }, head_timeout_ms: 1_500 },
    });
    using relay = await LossyRelay.start({ targetPort: port, loss: 1 });
    relay.passesToServer = true;
    await expect(connect("aioquic", { port: relay.port, idleTimeoutMs: 1_000 })).rejects.toThrow();
    expect(relay.toClient.bytes).toBeGreaterThan(2_400);
    expect(relay.toClient.bytes).toBeLessThanOrEqual(3 * relay.toServer.bytes);
  });
});

describe("an HTTP/3 listener", needs("quic-go"), () => {
  test("serves IPv6 and IPv4 clients on a dual-stack socket", async () => {
    const { connect } = await start({ host: "::" });
    const addressOf = async (isIpv6: boolean) =>
      seenBy(await (await connect("quic-go", { isIpv6 })).fetch()).headers["x-forwarded-for"];
    expect([await addressOf(true), await addressOf(false)]).toEqual(["::1", "127.0.0.1"]);
  });

  test.each(["0.0.0.0", "::"])(
    "on %s serves a connection to each local address from that address",
    async (host) => {
      const { connect, port } = await start({ host });
      const body = Buffer.alloc(200_000, "x");
      for (const targetAddress of ["127.0.0.5", "127.0.0.6"]) {
        using relay = await LossyRelay.start({ targetPort: port, targetAddress, loss: 0 });
        const connection = await connect("quic-go", { port: relay.port });
        expect((await connection.fetch({ body })).body.equals(body)).toBe(true);
        expect([...relay.serverAddresses]).toEqual([targetAddress]);
      }
    },
  );

  test("continues a handshake once its certificate has been loaded, and serves others meanwhile", async () => {
    const { connect } = await start();
    const { requested, load } = delayCertificate();
    const slow = connect("quic-go", { serverName: "b.test" });
    await requested;
    expect((await (await connect("quic-go")).fetch()).status).toBe(200);
    load();
    expect((await slow).certificateNames).toEqual(["b.test"]);
  });

  test("does not give a late certificate to the next connection with the same number", async () => {
    const { connect, count } = await start({ proxy: { head_timeout_ms: 1_000 } });
    const abandoned = delayCertificate();
    const failed = connect("quic-go", { serverName: "b.test", handshakeTimeoutMs: 300 });
    await expect(failed).rejects.toThrow();
    await abandoned.requested;
    await expect.poll(() => count("patina_http3_connections"), POLL).toBe(0);
    const next = delayCertificate();
    const connected = connect("quic-go");
    await next.requested;
    abandoned.load();
    next.load();
    expect((await connected).certificateNames).toEqual(["a.test"]);
  });

  test("rejects a name without a certificate with the TLS alert unrecognized_name", async () => {
    const { connect, count } = await start();
    vi.spyOn(TlsAcceptor.prototype, "handshakeFor").mockReturnValue(null);
    await expect(connect("quic-go")).rejects.toThrow(/unrecognized name/);
    expect(count("patina_tls_handshakes_total", "failed")).toBe(1);
  });

  test("ignores new clients while it has the maximum number of handshakes", async () => {
    const { connect } = await start({ handshakeLimits: { handshakesMax: 1 } });
    const { requested, load } = delayCertificate();
    const first = connect("quic-go");
    await requested;
    await expect(connect("quic-go", { handshakeTimeoutMs: 300 })).rejects.toThrow(
      /timeout|deadline/,
    );
    load();
    await (await first).fetch();
    expect((await (await connect("quic-go")).fetch()).status).toBe(200);
  });

  test("applies the limit per client to new and migrating connections, and releases their slots", async () => {
    const { connect, edge } = await start({ proxy: { connections_per_client_max: 1 } });
    const served = async (localAddress: string) => {
      const connection = await connect("quic-go", { localAddress });
      await connection.fetch();
      return connection;
    };
    const [first, second] = [await served("127.0.0.1"), await served("127.0.0.2")];
    await expect(served("127.0.0.1")).rejects.toThrow(REFUSED);
    await second.migrate("127.0.0.1");
    await expect.poll(() => second.fetch().then(() => "served", String), POLL).toMatch(REFUSED);
    const third = await served("127.0.0.2");
    await Promise.all([first.close(), third.close()]);
    await expect.poll(() => new ProcessLimits(edge.limits, {}).connections.count, POLL).toBe(0);
  });

  test("rejects a blocked client, and closes a connection that migrates to a blocked address", async () => {
    const { connect, edge } = await start();
    const columns = changeColumns(
      BLOCK_LIST_ROWS.map(() => ""),
      { add: ["127.0.0.9"], remove: "all" },
    );
    if (!columns.ok) throw new Error(columns.error);
    edge.apply(
      BLOCK_LIST_ROWS.map((id, at) =>
        rowOf("apps", [id], { id, settings: columns.value[at] ?? "" }),
      ),
    );
    const outcome = () =>
      connect("quic-go", { localAddress: "127.0.0.9" }).then(() => "open", String);
    await expect.poll(outcome, POLL).toMatch(REFUSED);
    const connection = await connect("quic-go");
    await connection.fetch();
    await connection.migrate("127.0.0.9");
    await expect(connection.fetch()).rejects.toThrow(REFUSED);
  });

  test.each(["0.0.0.0", "::"])(
    "on %s rejects a PROXY protocol load balancer, and closes a connection that migrates to it",
    async (host) => {
      const proxy = { proxy_protocol_from: ["127.0.0.8/31"] };
      const { connect, edge } = await start({ host, proxy });
      await expect(connect("quic-go", { localAddress: "127.0.0.9" })).rejects.toThrow(REFUSED);
      expect(edge.logged).toContainEqual(expect.objectContaining({ event: "http3-from-balancer" }));
      const connection = await connect("quic-go");
      await connection.fetch();
      await connection.migrate("127.0.0.8");
      const outcome = () => connection.fetch().then(() => "served", String);
      await expect.poll(outcome, POLL).toMatch(REFUSED);
    },
  );

  test.each([false, true])(
    "sends a browser without a certificate to TCP if the hostname requests one (optional: %s)",
    async (optional) => {
      const { connect, edge } = await start();
      const rules = [{ ca: certificates.authority, optional }];
      edge.apply([settingsRow({ client_certificates: rules })]);
      const send = async (options: object, headers: Record<string, string>) => {
        const response = await (await connect("quic-go", options)).fetch({ headers });
        return `${response.status} ${response.headers["alt-svc"]}`;
      };
      const browser = { "sec-fetch-mode": "navigate" };
      expect(await send({}, browser)).toBe("421 clear");
      expect(await send({}, { "user-agent": "Mozilla/5.0" })).toBe("421 clear");
      expect(await send((await clientFilesOf(certificates)).files, browser)).toBe("200 clear");
      expect(await send({}, {})).toBe(optional ? "200 clear" : "403 clear");
    },
  );

  test("closes an idle connection, but keeps one alive whose response is slower than the client's idle timeout", async () => {
    const machine: RequestListener = (_, response) =>
      void setTimeout(() => response.end("late"), 3_000);
    const { connect } = await start({ machine, proxy: { idle_timeout_ms: 200 } });
    const connection = await connect("quic-go", { idleTimeoutMs: 2_000 });
    expect(String((await connection.fetch()).body)).toBe("late");
    expect(await connection.closed()).toMatch(/0x100/);
  });

  test("sends a stateless reset for a connection of its predecessor", async () => {
    const [before, after] = [await start(), await start()];
    using relay = await LossyRelay.start({ targetPort: before.port, loss: 0 });
    const connection = await before.connect("quic-go", { port: relay.port });
    await connection.fetch();
    relay.targetPort = after.port;
    relay.rebind();
    await expect(connection.fetch({ body: "x".repeat(100) })).rejects.toThrow(/stateless reset/);
  });
});

const STATELESS = "patina_http3_stateless_packets_total";

const reportAddress: RequestListener = (request, response) =>
  request.resume().on("end", () => response.end(request.headers["x-forwarded-for"]));

/** The upload keeps the response within the amplification limit of an unvalidated path. */
async function reportedAddress(connection: Http3Connection): Promise<string> {
  return String((await connection.fetch({ body: Buffer.alloc(8_000) })).body);
}

/** Makes the next lookup of a certificate wait, as the lookup of a stored certificate does. */
function delayCertificate(): { requested: Promise<void>; load: () => void } {
  const [requested, loaded] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const spy = vi.spyOn(TlsAcceptor.prototype, "handshakeFor");
  spy.mockImplementationOnce(async function (this: TlsAcceptor, name, localAddress) {
    requested.resolve();
    await loaded.promise;
    // The spy calls the original method from its second call on.
    return this.handshakeFor(name, localAddress);
  });
  return { requested: requested.promise, load: loaded.resolve };
}

async function clientFilesOf(authority: TestCertificates) {
  const { certificatePem, keyPem } = await authority.issueClient();
  const { cert_file: certFile, key_file: keyFile } = authority.files("client");
  authority.replace(certFile, certificatePem);
  authority.replace(keyFile, keyPem);
  const base64 = new X509Certificate(certificatePem).raw.toString("base64");
  return { files: { certFile, keyFile }, base64 };
}
