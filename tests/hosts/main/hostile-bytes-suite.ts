/**
 * Sends malformed input to every port of a running edge. The input must be counted and dropped, no
 * process may exit, and the next valid request must succeed.
 */
import { createSocket } from "node:dgram";
import { connect } from "node:net";
import { beforeAll, beforeEach, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { get, until } from "../../support/request-fixture.ts";
import type { TestHost, TestMachine } from "../../support/cluster-fixture.ts";

let edge: TestHost;
let machine: TestMachine;
let pid: number;
let logged: number;

/** Declares the tests. They need a running edge whose cluster receives no other writes. */
export function describeHostileBytes(given: () => { edge: TestHost; machine: TestMachine }): void {
  beforeAll(async () => {
    ({ edge, machine } = given());
    await edge.publish("hostile.test", machine);
    await edge.routes("hostile.test", machine.id);
    pid = edge.edgePid();
    logged = edge.log.length;
  });

  beforeEach(() => {
    expect(edge.edgePid()).toBe(pid);
  });

  test.each(["http", "api", "metrics"] as const)(
    "every port still responds after malformed input on the %s port",
    async (name) => {
      const port = { http: edge.httpPort, api: edge.ports.api, metrics: edge.metricsPort }[name];
      await Promise.all(hostileStreams(edge).map((bytes) => sendRaw(port, bytes)));
      await expectHealthy();
    },
  );

  test("every port still responds after malformed gossip packets, which are counted", async () => {
    const before = await edge.metric("patina_quic_received_bytes_total");
    const socket = createSocket("udp4");
    const sends = hostilePackets().map((bytes) => {
      const { promise, resolve } = Promise.withResolvers<void>();
      socket.send(bytes, edge.ports.gossip, "127.0.0.1", () => resolve());
      return promise;
    });
    await Promise.all(sends);
    socket.close();
    await until("the packets are counted", async () => {
      return (await edge.metric("patina_quic_received_bytes_total")) > before;
    });
    await expectHealthy();
  });

  test("rejected HTTP requests are counted", async () => {
    expect(await edge.metric('patina_http_refusals_total{side="client"')).toBeGreaterThan(0);
  });

  test("invalid API bodies write nothing, and the response names the invalid fields", async () => {
    const before = (await edge.status()).heads;
    for (const body of HOSTILE_DOCUMENTS) {
      const { status, text } = await edge.api("PUT", "/v1/machines/hostile", body);
      expect({ body, status }).toEqual({ body, status: 422 });
      expect((JSON.parse(text) as { places: string[] }).places).not.toEqual([]);
    }
    for (const body of HOSTILE_STATEMENTS) {
      const { status } = await edge.api("POST", "/v1/transactions", body);
      expect({ body, status: Math.floor(status / 100) }).not.toEqual({ body, status: 2 });
    }
    expect((await edge.status()).heads).toEqual(before);
    await expectHealthy();
  });
}

async function expectHealthy(): Promise<void> {
  expect(edge.edgePid()).toBe(pid);
  expect((await edge.request("hostile.test")).text).toBe(machine.id);
  expect((await edge.api("GET", "/v1/status")).status).toBe(200);
  expect((await get(edge.metricsPort, "/readyz")).status).toBe(200);
  expect(edge.log.slice(logged).filter(({ level }) => level === "error")).toEqual([]);
}

/** Opens a connection, sends the bytes and waits until the server closes it. */
async function sendRaw(port: number, bytes: Uint8Array): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const socket = connect(port, "127.0.0.1", () => socket.end(bytes));
  socket.on("error", () => resolve());
  socket.on("close", () => resolve());
  socket.resume();
  await promise;
}

function hostileStreams({ token }: TestHost): Uint8Array[] {
  // Without the token, the API would reject these requests before it reads their path or body.
  const fields = `Host: localhost\r\nAuthorization: Bearer ${token}\r\nConnection: close`;
  const texts = [
    "",
    "\r\n\r\n\r\n",
    "GET",
    "GET / HTTP/9.9\r\n\r\n",
    "GET / HTTP/1.1\r\n\r\n",
    "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
    "GET http://[::1 HTTP/1.1\r\nHost: [::1\r\n\r\n",
    "GET /%ff%zz//../..//\u0000 HTTP/1.1\r\nHost: a\r\n\r\n",
    "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n",
    `POST /v1/transactions HTTP/1.1\r\n${fields}\r\nContent-Length: 9\r\n\r\n[[[[[[[[[`,
    `PUT /v1/machines/%ff HTTP/1.1\r\n${fields}\r\nContent-Length: 2\r\n\r\n{}`,
    "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "\u0016\u0003\u0001\u0002\u0000\u0001\u0000\u0001\u00fc\u0003\u0003",
    `GET / HTTP/1.1\r\nHost: a\r\nX: ${"x".repeat(100_000)}\r\n\r\n`,
    `GET /${"a/".repeat(50_000)} HTTP/1.1\r\nHost: a\r\n\r\n`,
    `GET / HTTP/1.1\r\nHost: a\r\n${"A: b\r\n".repeat(5_000)}\r\n`,
  ];
  return [...texts.map((text) => Buffer.from(text, "latin1")), ...noise(40, 3_000)];
}

function hostilePackets(): Uint8Array[] {
  // The first byte selects the QUIC packet type: long header, short header or version negotiation.
  const headed = noise(100, 1_200).map((bytes, index) => {
    bytes[0] = [0xc0, 0x40, 0x80, 0xff][index % 4] ?? 0;
    if (index % 3 === 0) bytes.set([0, 0, 0, 1], 1);
    return bytes;
  });
  return [Buffer.alloc(0), Buffer.alloc(1), Buffer.alloc(1_200), ...headed, ...noise(50, 60_000)];
}

/** Returns seeded random byte strings, which are the same in every run. */
function noise(count: number, bytesMax: number): Uint8Array[] {
  const prng = createPrng(20_261_123);
  return Array.from({ length: count }, () => {
    const length = 10 + Math.floor(prng.next() * (bytesMax - 10));
    return Uint8Array.from({ length }, () => Math.floor(prng.next() * 256));
  });
}

const HOSTILE_DOCUMENTS: readonly unknown[] = [
  null,
  [],
  "text",
  {},
  { app: "a", state: "started", services: [{ name: "web", address: "example.org" }] },
  { app: "a".repeat(10_000), state: "started" },
  { app: "a", state: "started", services: "none" },
  { app: "a\u0000", state: "started" },
];
const HOSTILE_STATEMENTS: readonly unknown[] = [
  null,
  {},
  [],
  [{ query: 1 }],
  ["DROP TABLE machines"],
  ["PRAGMA journal_mode = DELETE"],
  ["ATTACH '/tmp/x.db' AS x"],
  ["SELECT load_extension('x')"],
  ["INSERT INTO machines (id) VALUES (?)"],
  ["DELETE FROM crsql_site_id"],
  ["UPDATE __patina_state SET value = 'x'"],
];
