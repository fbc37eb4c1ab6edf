/** Tests HTTPS machines over real sockets: certificate verification and request handling. */
import { once } from "node:events";
import { createServer, type Server, type ServerOptions } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";

import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { Sockets } from "../sockets/types.ts";
import { TestCertificates } from "../testing/test-certificates.ts";
import type { TestProxy } from "../testing/test-proxy.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { TestStack } from "../testing/test-stack.ts";
import { watchMachineTls } from "./reloading-tls.ts";
import { type UpstreamTls, upstreamTlsOf } from "./upstream-tls.ts";

const stack = new TestStack();
let certificates: TestCertificates;
let authority: string;

beforeAll(async () => {
  certificates = await TestCertificates.create();
  authority = join(certificates.folder, "ca.pem");
  certificates.replace(authority, certificates.authority);
});

afterAll(() => certificates.remove());
afterEach(() => stack.close());

describe.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])("$name sockets", (sockets) => {
  test("requests to a machine with a valid certificate reuse one connection", async () => {
    const { proxy } = await start(sockets, {
      names: ["machines.test"],
      server_name: "machines.test",
    });
    const client = await stack.client(proxy);
    for (let index = 0; index < 5; index += 1) {
      client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
      expect((await client.response()).body).toBe("machines.test");
    }
    expect(proxy.engine.pool.stats).toMatchObject({ dialled: 1, reused: 4 });
    expect(proxy.connectRtts).toHaveLength(1);
  });

  test("5 MB bodies pass unchanged in both directions", async () => {
    const { proxy } = await start(sockets, {
      names: ["machines.test"],
      server_name: "machines.test",
    });
    const client = await stack.client(proxy);
    const body = Buffer.from(
      new Uint8Array(5_000_000).map((_, at) => (at * 31 + (at >> 16)) % 253),
    );
    client.write(`PUT /echo HTTP/1.1\r\nHost: a\r\nContent-Length: ${body.length}\r\n\r\n`);
    client.write(body);
    expect((await client.response()).bytes.equals(body)).toBe(true);
  });

  test("the client gets the response of a machine that rejects an upload and closes the connection midway", async () => {
    const { proxy } = await start(sockets, {
      names: ["machines.test"],
      server_name: "machines.test",
    });
    for (let round = 0; round < 5; round += 1) {
      const client = await stack.client(proxy);
      client.write("POST /refuse HTTP/1.1\r\nHost: a\r\nContent-Length: 20000000\r\n\r\n");
      client.write(Buffer.alloc(20_000_000));
      expect((await client.response()).status).toBe(413);
      client.socket.destroy();
    }
  });

  test.each([
    ["the wrong name", { names: ["others.test"] }, "ERR_TLS_CERT_ALTNAME_INVALID"],
    [
      "no entry for the machine's address",
      { names: ["machines.test"], server_name: undefined },
      "ERR_TLS_CERT_ALTNAME_INVALID",
    ],
    ["an unknown CA", { ca_file: undefined }, "UNABLE_TO_VERIFY_LEAF_SIGNATURE"],
    ["an expiry date in the past", { validityDays: -1 }, "CERT_HAS_EXPIRED"],
    [
      "an issuer other than the configured CA",
      { hasUntrustedIssuer: true },
      expect.stringMatching(/^UNABLE_TO_|SIGNATURE/),
    ],
    [
      "a wildcard one level too deep",
      { names: ["*.machines.test"] },
      "ERR_TLS_CERT_ALTNAME_INVALID",
    ],
    [
      "the wrong address",
      { addresses: ["127.0.0.2"], server_name: undefined },
      "ERR_TLS_CERT_ALTNAME_INVALID",
    ],
  ])(
    "a certificate with %s is rejected before any of the request is sent",
    async (_name, changed, cause) => {
      const { proxy, requests } = await start(sockets, {
        names: ["machines.test"],
        server_name: "machines.test",
        ...changed,
      });
      const client = await stack.client(proxy);
      client.write("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx");
      const response = await client.response();
      expect(response.headers.get("patina-error")).toBe("UPSTREAM_CONNECT");
      await proxy.idle();
      expect(proxy.finished[0]).toMatchObject({ cause, retrySkipped: "no-other-machine" });
      expect(requests).toEqual([]);
      expect(proxy.inFlight()).toBe(0);
    },
  );

  test("a plain HTTP response to the TLS handshake counts as a failed connection attempt", async () => {
    const port = await stack.raw((socket) => {
      socket.once("data", () => socket.end("HTTP/1.1 400 Bad Request\r\n\r\n"));
    });
    const proxy = await stack.proxy({
      ports: [port],
      hasTlsUpstreams: true,
      sockets,
      upstreamTls: { current: upstreamTlsOf({ ca_file: authority }) },
    });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).headers.get("patina-error")).toBe("UPSTREAM_CONNECT");
  });

  test("a pooled connection receives no more requests once its CA has been replaced", async () => {
    const { proxy, upstreamTls } = await start(sockets, {
      names: ["machines.test"],
      server_name: "machines.test",
    });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).status).toBe(200);
    upstreamTls.current = upstreamTlsOf({ server_name: "machines.test" });
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).headers.get("patina-error")).toBe("UPSTREAM_CONNECT");
  });

  test("a machine's own certificate can be used as the CA file", async () => {
    const { proxy } = await start(sockets, {
      names: ["machines.test"],
      server_name: "machines.test",
      ca_file: certificates.files("machine").cert_file,
    });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).body).toBe("machines.test");
  });

  test.each(["TLSv1.2", "TLSv1.3"] as const)(
    "with %s, a machine is verified by its IP address and no SNI is sent",
    async (maxVersion) => {
      const { proxy } = await start(sockets, {
        names: [],
        addresses: ["127.0.0.1"],
        server: { maxVersion },
      });
      const client = await stack.client(proxy);
      client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
      expect(await client.response()).toMatchObject({ status: 200, body: "no name" });
    },
  );

  test.each([
    ["192.0.2.7", 200, "no name"],
    ["2001:db8::7", 200, "no name"],
    ["[2001:db8::7]", 200, "no name"],
    ["machines.test.", 200, "machines.test"],
    ["192.0.2.8", 502, expect.any(String)],
    ["x".repeat(300), 502, expect.any(String)],
  ])("server_name $0 is verified, and sent only if SNI allows it", async (name, status, body) => {
    const { proxy } = await start(sockets, {
      names: ["machines.test"],
      addresses: ["127.0.0.1", "192.0.2.7", "2001:db8::7"],
      server_name: name,
    });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect(await client.response()).toMatchObject({ status, body });
  });

  test("a machine that requires a client certificate receives no request", async () => {
    const server = { requestCert: true, ca: certificates.authority };
    const { proxy, requests } = await start(sockets, {
      names: [],
      addresses: ["127.0.0.1"],
      server,
    });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).status).toBe(502);
    await proxy.idle();
    // Node's sockets may report the close before the TLS alert.
    const cause =
      sockets.name === "native" ? /^ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED$/ : /^$|^E/;
    expect(proxy.finished[0]?.cause).toMatch(cause);
    expect(requests).toEqual([]);
  });

  test("a close during the handshake and a refused connection both count as failed connection attempts", async () => {
    const ports = [
      await stack.raw((socket) => socket.once("data", () => socket.end())),
      await stack.deadPort(),
    ];
    const upstreamTls = { current: upstreamTlsOf({ ca_file: authority }) };
    const proxy = await stack.proxy({ ports, hasTlsUpstreams: true, sockets, upstreamTls });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).headers.get("patina-error")).toBe("UPSTREAM_CONNECT");
    expect(proxy.connectFailures.map(({ code }) => code)).toEqual(["ECONNRESET", "ECONNREFUSED"]);
  });
});

test("the error for an unreadable CA file names the config key", async () => {
  const { key_file } = await certificates.write("other", ["other.test"]);
  const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });
  expect(() => watchMachineTls({ ca_file: key_file }, log)).toThrow(
    /^proxy\.upstream_tls\.ca_file: .*no certificate, only PRIVATE KEY/,
  );
  expect(() => watchMachineTls({ ca_file: join(certificates.folder, "nowhere.pem") }, log)).toThrow(
    /^proxy\.upstream_tls\.ca_file: .*ENOENT/,
  );
});

interface StartOptions {
  readonly names: readonly string[];
  readonly addresses?: readonly string[];
  readonly validityDays?: number;
  /** The machine's certificate is issued by a CA that the proxy does not trust. */
  readonly hasUntrustedIssuer?: boolean;
  readonly server?: ServerOptions;
  readonly server_name?: string | undefined;
  readonly ca_file?: string | undefined;
}

/** Starts a proxy and one machine that responds with the SNI it received. */
async function start(
  sockets: Sockets,
  options: StartOptions,
): Promise<{ proxy: TestProxy; requests: string[]; upstreamTls: { current: UpstreamTls } }> {
  const issuer =
    options.hasUntrustedIssuer === true ? await TestCertificates.create() : certificates;
  if (issuer !== certificates) issuer.remove();
  const { certificatePem, keyPem } = await issuer.issue(
    options.names,
    options.validityDays,
    options.addresses,
  );
  certificates.replace(certificates.files("machine").cert_file, certificatePem);
  const requests: string[] = [];
  const server: Server = createServer(
    { cert: certificatePem, key: keyPem, ...options.server },
    (request, response) => {
      requests.push(request.url ?? "");
      if (request.url === "/echo") request.pipe(response);
      else if (request.url === "/refuse") response.writeHead(413, { connection: "close" }).end();
      else
        response.end((request.socket as { servername?: string | false }).servername || "no name");
    },
  );
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  stack.defer(async () => {
    server.closeAllConnections();
    server.close();
    await once(server, "close");
  });
  const upstreamTls = { current: upstreamTlsOf({ ca_file: authority, ...options }) };
  const proxy = await stack.proxy({
    ports: [(server.address() as AddressInfo).port],
    hasTlsUpstreams: true,
    sockets,
    upstreamTls,
  });
  return { proxy, requests, upstreamTls };
}
