/** Tests TCP services that are selected by SNI, on the HTTPS listener and on the PostgreSQL listener. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { type ConnectionOptions, connect as connectTls, TLSSocket } from "node:tls";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { hostnameRow, settingsRow } from "#routing/rows-fixture.ts";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";
import { claimRow, countOf, dialPeer, Peer, tcpMachine, tcpPortOf } from "../testing/test-tcp.ts";
import type { CertificateFiles } from "../tls/certificate-files.ts";
import { SSL_REQUEST } from "./core/postgres-preamble.ts";

const stack = new TestStack();
let certificates: TestCertificates;
let ofEdge: CertificateFiles;
let ofMachine: { cert: Buffer; key: Buffer };

beforeAll(async () => {
  certificates = await TestCertificates.create();
  ofEdge = await certificates.write("edge", ["db.test", "a.test", "b.test"]);
  const { cert_file, key_file } = await certificates.write("machine", ["db.test", "machine.test"]);
  ofMachine = { cert: readFileSync(cert_file), key: readFileSync(key_file) };
});
afterEach(() => stack.close());
afterAll(() => certificates.remove());

const POLL = { timeout: 20_000, interval: 10 };
const DROPPED = "patina_tcp_connections_dropped_total";
const GSS_REQUEST = Uint8Array.of(0, 0, 0, 8, 4, 210, 22, 48);

describe.each(["one region", "two regions"] as const)("a hostname in %s", (layout) => {
  async function start(mode: "terminate" | "passthrough", serve: (socket: Socket) => void) {
    const one = layout === "one region" ? await TestEdge.start(stack, configOf()) : null;
    const { near, far } = one
      ? { near: one, far: one }
      : await startRegions(stack, { near: configOf() });
    for (const edge of [near, far]) edge.apply([claimRow("db.test", mode)]);
    far.apply(await tcpMachine(stack, "m", serve));
    return { near, far, https: near.portByListener.get("HTTPS")!, postgres: tcpPortOf(near) };
  }

  test("with termination, the machine receives plain bytes and can respond after a half-close", async () => {
    const { https } = await start("terminate", shout);
    const client = secure({ port: https });
    client.socket.end("hello");
    expect(await client.text()).toBe("HELLO");
  });

  test.each(["**.test", "*"])(
    "%s receives the connections for a name without its own row",
    async (pattern) => {
      const { near, far, https } = await start("passthrough", shoutOverTls);
      for (const edge of [near, far]) edge.apply([claimRow(pattern, "passthrough")]);
      const client = secure({ port: https, servername: "machine.test" });
      client.socket.end("hello");
      expect(await client.text()).toBe("HELLO");
    },
  );

  test("with passthrough, the client shakes hands with the machine", async () => {
    const { https, near } = await start("passthrough", shoutOverTls);
    const client = secure({ port: https });
    await once(client.socket, "secureConnect");
    expect(client.socket.getPeerCertificate().subjectaltname).toContain("machine.test");
    client.socket.end("hello");
    expect(await client.text()).toBe("HELLO");
    await expect.poll(() => near.metrics.value("patina_tcp_connections"), POLL).toBe(0);
    expect(countOf(near, "patina_tls_handshakes_total", "failed")).toBe(0);
  });

  test.each(["terminate", "passthrough"] as const)(
    "with HTTP authentication, %s is denied",
    async (mode) => {
      const { https, far } = await start(mode, mode === "terminate" ? shout : shoutOverTls);
      far.apply([settingsRow({ forward_auth: { app: "auth", path: "/" } })]);
      const client = secure({ port: https });
      client.socket.end("hello");
      expect(await client.text()).toBe("");
      const denied = () => countOf(far, "patina_tcp_connections_total", "denied");
      await expect.poll(denied, POLL).toBe(1);
    },
  );

  test("on the PostgreSQL port, the edge declines GSSAPI and terminates TLS", async () => {
    const { postgres } = await start("terminate", shout);
    const socket = connect(postgres, "127.0.0.1");
    expect(await ask(socket, GSS_REQUEST)).toBe("N");
    expect(await ask(socket, SSL_REQUEST)).toBe("S");
    const client = secure({ socket });
    client.socket.write("hello\n");
    expect(await client.text()).toBe("HELLO\n");
  });

  test("on the PostgreSQL port, passthrough repeats the SSLRequest to the machine", async () => {
    const received: Buffer[] = [];
    const { postgres } = await start("passthrough", (socket) =>
      socket.once("data", (bytes: Buffer) => {
        received.push(bytes);
        socket.write("S");
        shoutOverTls(socket);
      }),
    );
    const socket = connect(postgres, "127.0.0.1");
    expect(await ask(socket, SSL_REQUEST)).toBe("S");
    const client = secure({ socket });
    client.socket.write("hello\n");
    expect(await client.text()).toBe("HELLO\n");
    expect(received).toEqual([Buffer.from(SSL_REQUEST)]);
  });

  test.each([8, 36])(
    "a cancel request without TLS and with a key of %i bytes reaches the machine",
    async (size) => {
      const database = new Database(Buffer.alloc(size, 7));
      const { postgres } = await start("terminate", database.serve);
      await openSession(postgres);
      expect(await cancel(postgres, database.key)).toBe("");
      expect(database.cancels).toEqual([cancelRequest(database.key)]);
    },
  );

  test("on the PostgreSQL port, passthrough fails if the machine declines TLS", async () => {
    const { postgres } = await start("passthrough", (socket) => socket.write("N"));
    const socket = connect(postgres, "127.0.0.1");
    await ask(socket, SSL_REQUEST);
    expect(await secure({ socket }).outcome).toBe("ECONNRESET");
  });
});

test.each([
  ["HTTPS", ["postgresql"], "postgresql"],
  ["TCP", ["postgresql"], "postgresql"],
  ["HTTPS", ["h2", "http/1.1"], false],
  ["HTTPS", ["mqtt"], false],
])(
  "on the %s listener, a terminated client that offers %j gets %s",
  async (name, offered, chosen) => {
    const edge = await startWithMachine();
    const client = secure({ port: edge.portByListener.get(name)!, ALPNProtocols: offered });
    await once(client.socket, "secureConnect");
    expect(client.socket.alpnProtocol).toBe(chosen);
    client.socket.end("hello");
    expect(await client.text()).toBe("HELLO");
  },
);

test("other hostnames get HTTP on the HTTPS listener, and an alert on the PostgreSQL listener", async () => {
  const edge = await startWithMachine();
  await edge.machine("web", (_request, response) => response.end("page"), { app: "b" });
  const client = secure({ port: edge.portByListener.get("HTTPS")!, servername: "b.test" });
  client.socket.write("GET / HTTP/1.1\r\nhost: b.test\r\nconnection: close\r\n\r\n");
  expect(await client.text()).toMatch(/^HTTP\/1.1 200 .*page$/s);
  const rejected = secure({ port: tcpPortOf(edge), servername: "b.test" });
  expect(await rejected.outcome).toMatch(/UNRECOGNIZED_NAME/);
  expect(countOf(edge, DROPPED, "unclaimed")).toBe(1);
});

test.each([":5432", "app/a\ntcp@web"])(
  "the server name %j selects no service",
  async (servername) => {
    const edge = await startWithMachine();
    edge.apply([claimRow(":5432")]);
    expect(await secure({ port: tcpPortOf(edge), servername }).outcome).toMatch(
      /UNRECOGNIZED_NAME/,
    );
  },
);

test("without proxy.tcp.sni, the HTTPS listener serves only HTTP", async () => {
  const edge = await startWithMachine({ tcp: { postgres_addr: "127.0.0.1:0" } });
  const client = secure({ port: edge.portByListener.get("HTTPS")! });
  client.socket.write("GET / HTTP/1.1\r\nhost: db.test\r\nconnection: close\r\n\r\n");
  expect(await client.text()).toMatch(/^HTTP\/1.1 421 /);
});

test("a ClientHello with inconsistent lengths is dropped and counted instead of passed through", async () => {
  const edge = await startWithMachine();
  edge.apply([claimRow("db.test", "passthrough")]);
  const captured = Promise.withResolvers<Buffer>();
  secure({ port: await stack.raw((socket) => socket.once("data", captured.resolve)) });
  const hello = Buffer.concat([await captured.promise, Buffer.alloc(1)]);
  hello.writeUInt16BE(hello.length - 5, 3);
  hello.writeUIntBE(hello.length - 9, 6, 3);
  const client = dialPeer(stack, edge.portByListener.get("HTTPS")!);
  client.socket.write(hello);
  expect(await client.text()).toBe("");
  expect(countOf(edge, DROPPED, "client-hello")).toBe(1);
});

test.each([
  ["sends nothing", []],
  ["sends HTTP", [...Buffer.from("GET / HTTP/1.1\r\n\r\n")]],
  ["does not wait for the reply to its SSLRequest", [...SSL_REQUEST, 22]],
  ["announces an oversized message", [0, 1, 0, 0, 0, 3, 0, 0]],
])("a PostgreSQL client that %s is dropped and counted", async (_name, bytes) => {
  const edge = await startWithMachine({ head_timeout_ms: 100 });
  const client = dialPeer(stack, tcpPortOf(edge));
  client.socket.write(Buffer.from(bytes));
  expect(await client.text()).toBe("");
  expect(countOf(edge, DROPPED, "preamble")).toBe(1);
});

test.each([
  ["sends nothing", []],
  ["announces an oversized ClientHello", [22, 3, 1, 255, 255]],
])(
  "a PostgreSQL client that %s after the preamble is dropped and counted",
  async (_name, bytes) => {
    const edge = await startWithMachine(bytes.length === 0 ? { head_timeout_ms: 300 } : {});
    const client = dialPeer(stack, tcpPortOf(edge));
    client.socket.write(SSL_REQUEST);
    await client.text(1);
    client.socket.write(Buffer.from(bytes));
    await client.outcome;
    const counted = () =>
      countOf(edge, "patina_tls_handshakes_total", "failed") + countOf(edge, DROPPED, "preamble");
    await expect.poll(counted, POLL).toBe(1);
  },
);

test("a PostgreSQL client without TLS gets an error that names the fix", async () => {
  const edge = await startWithMachine();
  const client = dialPeer(stack, tcpPortOf(edge));
  client.socket.write(Uint8Array.of(0, 0, 0, 9, 0, 3, 0, 0, 0));
  expect(await client.text()).toMatch(/^E.*FATAL.*sslmode=require/s);
  expect(client.bytes.readUInt32BE(1)).toBe(client.bytes.length - 1);
});

test("each cancel request reaches only the machine of its own session", async () => {
  const edge = await TestEdge.start(stack, configOf());
  const databases = [1, 2, 3].map((byte) => new Database(Buffer.alloc(8, byte)));
  edge.apply([claimRow("db.test")]);
  for (const [at, { serve }] of databases.entries())
    edge.apply(await tcpMachine(stack, `m${at}`, serve));
  while (databases.some(({ sessions }) => sessions === 0)) await openSession(tcpPortOf(edge));
  for (const { key } of databases)
    for (let round = 0; round < 4; round += 1) await cancel(tcpPortOf(edge), key);
  for (const { key, cancels } of databases)
    expect(cancels).toEqual(Array(4).fill(cancelRequest(key)));
});

test("a cancel request is dropped if its key is wrong, its address differs, or its session has ended", async () => {
  const edge = await TestEdge.start(stack, configOf());
  const [database, port] = [new Database(Buffer.alloc(8, 1)), tcpPortOf(edge)];
  edge.apply([claimRow("db.test"), ...(await tcpMachine(stack, "m", database.serve))]);
  const session = await openSession(port);
  await cancel(port, Buffer.alloc(8, 2));
  await cancel(port, database.key, "127.0.0.2");
  session.socket.destroy();
  await expect.poll(() => edge.metrics.value("patina_tcp_connections"), POLL).toBe(0);
  await cancel(port, Buffer.alloc(300));
  await cancel(port, database.key);
  expect([countOf(edge, DROPPED, "cancel-key"), countOf(edge, DROPPED, "preamble")]).toEqual([
    3, 1,
  ]);
  expect(database.cancels).toEqual([]);
});

/** Imitates a PostgreSQL server that gives every session the same cancel key. */
class Database {
  readonly key: Buffer;
  readonly cancels: Buffer[] = [];
  sessions = 0;

  constructor(key: Buffer) {
    this.key = key;
  }

  readonly serve = (socket: Socket): void => {
    socket.on("end", () => socket.end());
    socket.once("data", (bytes: Buffer) => {
      if (bytes.toString() !== "startup") {
        this.cancels.push(bytes);
        return void socket.end();
      }
      this.sessions += 1;
      // The key follows in a later write, as it does after a password exchange.
      socket.write("R\0\0\0\x08\0\0\0\0");
      const header = Buffer.of(75, 0, 0, 0, this.key.length + 4);
      socket.once("data", () => socket.write(Buffer.concat([header, this.key])));
    });
  };
}

async function openSession(port: number): Promise<Peer<TLSSocket>> {
  const socket = connect(port, "127.0.0.1");
  await ask(socket, SSL_REQUEST);
  const client = secure({ socket });
  client.socket.write("startup");
  await client.text(9);
  client.socket.write("password");
  await client.text(22);
  return client;
}

function cancelRequest(key: Buffer): Buffer {
  const length = key.length + 8;
  return Buffer.concat([Buffer.of(0, 0, length >> 8, length & 255, 4, 210, 22, 46), key]);
}

/** Sends a cancel request, and returns the response once the connection has closed. */
function cancel(port: number, key: Buffer, localAddress = "127.0.0.1"): Promise<string> {
  const client = new Peer(connect({ port, host: "127.0.0.1", localAddress }));
  client.socket.write(cancelRequest(key));
  return client.text();
}

function configOf() {
  const tcp = { sni: true, postgres_addr: "127.0.0.1:0" };
  return { threads: 1, tcp, tls: { addr: "127.0.0.1:0", certificates: [ofEdge] } };
}

async function startWithMachine(proxy: object = {}): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { ...configOf(), ...proxy });
  edge.apply([hostnameRow(), claimRow("db.test"), ...(await tcpMachine(stack, "m", shout))]);
  return edge;
}

function secure(options: ConnectionOptions): Peer<TLSSocket> {
  const usual = { host: "127.0.0.1", servername: "db.test", ca: certificates.authority };
  const socket = connectTls({ ...usual, ...options });
  stack.defer(() => void socket.destroy());
  return new Peer(socket);
}

async function ask(socket: Socket, request: Uint8Array): Promise<string> {
  socket.write(request);
  return String((await once(socket, "data"))[0]);
}

/** Responds in upper case after a line or the end of the input, and closes. */
function shout(socket: Socket): void {
  let text = "";
  const respond = (): void => void (socket.writableEnded || socket.end(text.toUpperCase()));
  socket.on("data", (bytes: Buffer) => (text += bytes.toString()).endsWith("\n") && respond());
  socket.on("end", respond);
}

function shoutOverTls(socket: Socket): void {
  // The client may reset the connection once it has the response.
  shout(new TLSSocket(socket, { isServer: true, ...ofMachine }).on("error", () => undefined));
}
