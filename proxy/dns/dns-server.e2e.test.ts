import { createSocket } from "node:dgram";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "#tests/support/request-fixture.ts";
import { askUdp, machineAt, outcomeOf, queryOf, responseOf, TestDns } from "../testing/test-dns.ts";

const QUERY = queryOf("shop.internal");

function create(config: ConstructorParameters<typeof TestDns>[0] = {}): TestDns {
  const dns = new TestDns({
    allowed_networks: ["127.0.0.0/30"],
    tcp_timeout_ms: 600_000,
    ...config,
  });
  dns.apply(machineAt("a", "127.0.0.1:80"));
  return dns;
}

async function listen(dns: TestDns): Promise<string> {
  return (await dns.listen()).addresses[0]!;
}

async function open(address: string, localAddress = "127.0.0.1"): Promise<Socket> {
  const socket = connect({ ...splitHostPort(address), localAddress, noDelay: true });
  await once(socket, "connect");
  return socket;
}

function framed(message: Buffer): Buffer {
  return Buffer.concat([Buffer.of(message.length >> 8, message.length & 255), message]);
}

/** Returns the IDs of the responses that arrive until the server closes the connection. */
async function responseIds(socket: Socket): Promise<unknown[]> {
  const ids: unknown[] = [];
  for (let rest = await buffer(socket); rest.length > 0;) {
    const end = 2 + rest.readUInt16BE(0);
    ids.push(responseOf(rest.subarray(2, end)).id);
    rest = rest.subarray(end);
  }
  return ids;
}

test("a client is identified by its source address, and other networks are turned away", async () => {
  using dns = create();
  const address = await listen(dns);
  expect(outcomeOf(await askUdp(address, QUERY))).toEqual(["127.0.0.1"]);
  expect(outcomeOf(await askUdp(address, QUERY, { from: "127.0.0.2" }))).toBe("REFUSED");
  expect(await responseIds(await open(address, "127.0.0.9"))).toEqual([]);
  expect(["unknown", "network"].map((one) => dns.metric("denied_total", one))).toEqual([1, 1]);
});

test("pipelined TCP queries are all answered in order, even after the client's half-close", async () => {
  using dns = create();
  const socket = await open(await listen(dns));
  const ids = Array.from({ length: 3_000 }, (_, id) => id);
  socket.end(Buffer.concat(ids.map((id) => framed(queryOf("shop.internal", "A", { id })))));
  expect(await responseIds(socket)).toEqual(ids);
});

test("a TCP query that arrives one byte at a time is answered", async () => {
  using dns = create();
  const address = await listen(dns);
  const socket = await open(address);
  for (const byte of framed(QUERY)) {
    socket.write(Buffer.of(byte));
    // The round trip lets the server read the byte by itself.
    await askUdp(address, QUERY);
  }
  expect(await responseIds(socket.end())).toEqual([7]);
});

test.each([
  ["oversized", Buffer.of(255, 255)],
  ["malformed", framed(Buffer.of())],
])("a TCP message that is %s closes the connection after earlier responses", async (why, bad) => {
  using dns = create();
  const socket = await open(await listen(dns));
  socket.write(Buffer.concat([framed(QUERY), bad, framed(QUERY)]));
  expect(await responseIds(socket)).toEqual([7]);
  expect(dns.metric("dropped_total", why)).toBe(1);
});

test("a TCP client that sends nothing times out", async () => {
  using dns = create({ tcp_timeout_ms: 20 });
  expect(await responseIds(await open(await listen(dns)))).toEqual([]);
  expect(dns.metric("tcp_closed_total", "timeout")).toBe(1);
});

test("at the connection limit, the client with the most connections loses its oldest", async () => {
  using dns = create({ tcp_connections_max: 3 });
  const address = await listen(dns);
  const modest = await open(address);
  const greedy = [];
  for (let count = 0; count < 3; count += 1) greedy.push(await open(address, "127.0.0.2"));
  expect(await responseIds(greedy[0]!)).toEqual([]);
  for (const socket of [modest, ...greedy.slice(1)]) {
    expect(await responseIds(socket.end(framed(QUERY)))).toEqual([7]);
  }
  expect(dns.metric("tcp_closed_total", "limit")).toBe(1);
});

test("a port in use is logged with the fix, and is bound once it is free", async () => {
  using dns = create();
  const [port] = await freePorts(1);
  const addr = `127.0.8.53:${port}`;
  const other = createSocket({ type: "udp4", reusePort: true });
  await once(other.bind(port, "127.0.8.53"), "listening");
  await dns.listen({ addr });
  other.close();
  const msg = expect.stringContaining(`${addr}: the port is in use; stop the program`);
  expect(dns.logged).toMatchObject([{ event: "dns-listen-failed", msg }]);
  await until("the server listens", () => dns.metric("up") === 1);
  expect((await askUdp(addr, QUERY, { from: "127.0.0.1" })).rcode).toBe("NOERROR");
});

test("the server of an upgrade shares the port, and answers after the old one has closed", async () => {
  using dns = create();
  const addr = `127.0.8.53:${(await freePorts(1))[0]}`;
  const old = await dns.listen({ addr });
  expect((await dns.listen({ addr, isUpgrade: true })).addresses).toEqual([addr]);
  old.close();
  expect((await askUdp(addr, QUERY, { from: "127.0.0.1" })).rcode).toBe("NOERROR");
});
