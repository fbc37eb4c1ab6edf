/** Tests claimed TCP ports through real data planes, in one region and across two. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, describe, expect, test } from "vitest";
import { BLOCK_LIST_ROWS, changeColumns } from "#model/rows/block-list.ts";
import { machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { TestStack } from "../testing/test-stack.ts";
import {
  claimRow,
  countOf,
  dialPeer,
  ONE_PORT,
  Peer,
  tcpMachine,
  tcpPortOf,
} from "../testing/test-tcp.ts";
import { writeProxyHeader } from "./core/proxy-header.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const POLL = { timeout: 20_000, interval: 10 };
const OPEN = "patina_tcp_connections";
const CLOSED = "patina_tcp_connections_total";

describe.each(["one region", "two regions"] as const)("a claimed port in %s", (layout) => {
  /** Clients connect to `near`, and machines are published on `far`. */
  async function start(proxy: object = {}) {
    const config = { ...ONE_PORT, ...proxy };
    const one = layout === "one region" ? await TestEdge.start(stack, config) : null;
    const { near, far } = one
      ? { near: one, far: one }
      : await startRegions(stack, { near: config });
    const port = tcpPortOf(near);
    const everywhere = (row: RowChange): void => [near, far].forEach((edge) => edge.apply([row]));
    everywhere(claimRow(`:${port}`));
    const isIdle = () => near.metrics.value(OPEN) + far.metrics.value(OPEN) === 0;
    return { near, far, port, everywhere, isIdle };
  }

  async function connected(proxy: object = {}, settings: object = {}) {
    const edges = await start(proxy);
    const accepted = Promise.withResolvers<Socket>();
    edges.everywhere(settingsRow(settings));
    edges.far.apply(await tcpMachine(stack, "m", accepted.resolve));
    const client = dialPeer(stack, edges.port);
    return { ...edges, client, accepted: accepted.promise };
  }

  test("relays a protocol in which the server sends first, and counts the bytes", async () => {
    const { client, accepted, near, isIdle } = await connected();
    const machine = new Peer(await accepted);
    machine.socket.write("220 ready");
    expect(await client.text(9)).toBe("220 ready");
    client.socket.end("QUIT");
    expect(await machine.text()).toBe("QUIT");
    machine.socket.end();
    await expect.poll(isIdle, POLL).toBe(true);
    expect(countOf(near, CLOSED, "relayed")).toBe(1);
    expect(near.metrics.value("patina_tcp_received_bytes_total")).toBe(4);
    expect(near.metrics.value("patina_tcp_sent_bytes_total")).toBe(9);
    expect(countOf(near, "patina_http_requests_total", "1xx")).toBe(0);
  });

  test("delivers the response to a client that half-closes before the machine is connected", async () => {
    const { client, accepted } = await connected();
    client.socket.end("question");
    const machine = new Peer(await accepted);
    expect(await machine.text()).toBe("question");
    machine.socket.end(LARGE);
    expect(await client.outcome).toBe("end");
    expect(client.bytes.equals(LARGE)).toBe(true);
  });

  test("delivers a complete upload after the machine has half-closed", async () => {
    const { client, accepted, isIdle } = await connected();
    const socket = await accepted;
    socket.end("go");
    expect(await client.text()).toBe("go");
    client.socket.end(LARGE);
    const machine = new Peer(socket);
    expect(await machine.outcome).toBe("end");
    expect(machine.bytes.equals(LARGE)).toBe(true);
    await expect.poll(isIdle, POLL).toBe(true);
  });

  test("closes a client that keeps sending to a machine that has closed", async () => {
    const { client, accepted, isIdle } = await connected();
    (await accepted).destroy();
    await client.outcome;
    const hasClosed = (): boolean => {
      if (!client.socket.destroyed) client.socket.write("more");
      return isIdle();
    };
    await expect.poll(hasClosed, POLL).toBe(true);
  });

  const canReset = layout === "one region" || TEST_SOCKETS.name === "native";
  test.runIf(canReset)("passes a machine's reset on (needs the addon across regions)", async () => {
    const { client, accepted, isIdle } = await connected();
    const socket = await accepted;
    socket.write("partial");
    await client.text(7);
    socket.resetAndDestroy();
    expect(await client.outcome).toBe("ECONNRESET");
    await expect.poll(isIdle, POLL).toBe(true);
  });

  test("closes both sides after the app's idle timeout", async () => {
    const { client, accepted, isIdle } = await connected({}, { tunnel_idle_timeout_ms: 100 });
    const machine = new Peer(await accepted);
    await Promise.all([machine.outcome, client.outcome]);
    await expect.poll(isIdle, POLL).toBe(true);
  });

  test("sends the client's address in a version 1 PROXY header", async () => {
    const { client, accepted, port } = await connected({}, { proxy_protocol: "v1" });
    await once(client.socket, "connect");
    const header = `PROXY TCP4 127.0.0.1 127.0.0.1 ${client.socket.localPort} ${port}\r\n`;
    client.socket.end("data");
    expect(await new Peer(await accepted).text()).toBe(`${header}data`);
  });

  test("sends the addresses from a load balancer in a version 2 PROXY header", async () => {
    const balanced = { proxy_protocol_from: ["127.0.0.1"] };
    const { client, accepted } = await connected(balanced, { proxy_protocol: "v2" });
    client.socket.end("PROXY TCP6 2001:db8::7 2001:db8::1 4711 5432\r\ndata");
    const header = writeProxyHeader("v2", {
      source: { host: "2001:db8::7", port: 4711 },
      destination: { host: "2001:db8::1", port: 5432 },
    });
    const expected = `${Buffer.from(header).toString("latin1")}data`;
    expect(await new Peer(await accepted).text()).toBe(expected);
  });

  test("retries on the next machine if the nearest one refuses the connection", async () => {
    const { far, port } = await start();
    far.apply(machineRows("dead", { protocol: "tcp", port: await stack.deadPort() }));
    far.apply(await tcpMachine(stack, "m", (socket) => socket.pipe(socket), { region: "fra" }));
    const client = dialPeer(stack, port);
    client.socket.end("hello");
    expect(await client.text()).toBe("hello");
    expect(countOf(far, "patina_upstream_attempts_total", "connect-failed")).toBe(1);
  });

  test("queues a connection while the machine is at its hard limit", async () => {
    const { far, port } = await start({ queue_timeout_ms: 60_000 });
    far.apply([settingsRow({ queue_timeout_ms: 60_000 })]);
    far.apply(await tcpMachine(stack, "m", greet, { hard: 1 }));
    const first = dialPeer(stack, port);
    await first.text(2);
    const second = dialPeer(stack, port);
    await expect.poll(() => far.metrics.value("patina_http_queued_requests"), POLL).toBe(1);
    first.socket.end();
    expect(await second.text(2)).toBe("hi");
  });

  test.each([
    ["ip_deny", { ip_deny: ["127.0.0.1"] }],
    ["maintenance", { maintenance: true }],
    ["basic_auth", { basic_auth: [`ann:$2b$04$${"a".repeat(53)}`] }],
    ["forward_auth", { forward_auth: { app: "auth", path: "/" } }],
    ["routes", { routes: [{ respond: { status: 403 } }] }],
    ["an unreadable access rule", { ip_allow: 7 }],
  ])("resets a connection that %s denies, at the machine's edge", async (_name, settings) => {
    const { far, port, isIdle } = await start();
    far.apply([settingsRow(settings), ...(await tcpMachine(stack, "m", greet))]);
    const client = dialPeer(stack, port);
    expect([await client.outcome, await client.text()]).toEqual(["ECONNRESET", ""]);
    await expect.poll(isIdle, POLL).toBe(true);
    expect(countOf(far, "patina_upstream_attempts_total", "answered")).toBe(0);
  });

  test("never leads to an HTTP service", async () => {
    const { far, port } = await start();
    await far.machine("m", (_request, response) => response.end());
    const client = dialPeer(stack, port);
    expect([await client.outcome, await client.text()]).toEqual(["ECONNRESET", ""]);
  });

  test("is out of reach of HTTP requests, including a forged tunnel request", async () => {
    const { near, far, everywhere } = await start({ trusted_proxies: ["127.0.0.1"] });
    far.apply(await tcpMachine(stack, "m", greet));
    everywhere(claimRow("tcp.test"));
    everywhere(rowOf("hostnames", ["named.test"], { app_id: "a", service: "a/web" }));
    everywhere(rowOf("hostnames", ["a.test"], { app_id: "a" }));
    const tunnel = { connection: "upgrade", upgrade: "patina-tcp" };
    const headers = { ...tunnel, "tcp-connection": "app=a&service=web" };
    const statuses = [];
    for (const host of ["tcp.test", "named.test", "a.test", "*"])
      statuses.push((await near.ask("/", { host, headers })).status);
    expect(statuses).toEqual([421, 503, 503, 404]);
  });
});

test("a port accepts connections from its claim until its release, and open connections continue", async () => {
  const edge = await TestEdge.start(stack, ONE_PORT);
  const port = tcpPortOf(edge);
  edge.apply(await tcpMachine(stack, "m", (socket) => socket.pipe(socket)));
  expect(await dialPeer(stack, port).outcome).toBe("ECONNRESET");
  edge.apply([claimRow(`:${port}`)]);
  const client = dialPeer(stack, port);
  client.socket.write("a");
  await client.text(1);
  edge.apply([rowOf("hostnames", [`:${port}`], null)]);
  expect(await dialPeer(stack, port).outcome).toBe("ECONNRESET");
  client.socket.end("b");
  expect(await client.text()).toBe("ab");
  expect(countOf(edge, "patina_tcp_connections_dropped_total", "unclaimed")).toBe(2);
});

test("a machine with a failing health check receives no connections", async () => {
  const { edge, port } = await claimed();
  edge.apply(await tcpMachine(stack, "sick", (socket) => socket.end("sick")));
  edge.apply(await tcpMachine(stack, "well", (socket) => socket.end("well"), { region: "fra" }));
  expect(await dialPeer(stack, port).text()).toBe("sick");
  edge.apply([rowOf("checks", ["sick", "web", "up"], { status: "critical" })]);
  expect(await dialPeer(stack, port).text()).toBe("well");
});

test("a machine that resets every connection without sending anything is ejected", async () => {
  const { edge, port } = await claimed();
  const reset = (socket: Socket) => socket.once("data", () => socket.resetAndDestroy());
  edge.apply(await tcpMachine(stack, "broken", reset));
  for (const id of ["m1", "m2"]) edge.apply(await tcpMachine(stack, id, greet, { region: "fra" }));
  const ask = (): Promise<string> => {
    const client = dialPeer(stack, port);
    client.socket.write("hello");
    return client.text(2);
  };
  expect(await ask()).toBe("");
  await expect.poll(ask, POLL).toBe("hi");
});

test("a connection starts a stopped machine and waits for it", async () => {
  const { edge, port } = await claimed();
  const started = await tcpMachine(stack, "m", greet, { node: "host" });
  edge.apply([
    rowOf("nodes", ["host"], { id: "host", actor_id: "actor", kind: "worker", region: "ams" }),
    settingsRow({ auto_start_machines: true }),
    ...started.map((one) => ({ ...one, row: { ...one.row, state: "stopped" } })),
  ]);
  const client = dialPeer(stack, port);
  await expect.poll(() => edge.wakes[0]?.machineId, POLL).toBe("m");
  edge.apply(started);
  expect(await client.text(2)).toBe("hi");
});

test("an app's rate limit counts each connection as one request", async () => {
  const { edge, port } = await claimed();
  edge.apply([settingsRow({ rate_limits: [{ requests: 1, window_ms: "1h" }] })]);
  edge.apply(await tcpMachine(stack, "m", greet));
  expect(await dialPeer(stack, port).text(2)).toBe("hi");
  expect(await dialPeer(stack, port).text(2)).toBe("");
  await expect.poll(() => countOf(edge, CLOSED, "denied"), POLL).toBe(1);
});

test("the block list and the limit per client apply to a claimed port", async () => {
  const { edge, port } = await claimed({ connections_per_client_max: 1 });
  edge.apply(await tcpMachine(stack, "m", greet));
  expect(await dialPeer(stack, port).text(2)).toBe("hi");
  expect(await dialPeer(stack, port).text(2)).toBe("");
  const empty = BLOCK_LIST_ROWS.map(() => "");
  const columns = changeColumns(empty, { add: ["127.0.0.1"], remove: "all" });
  if (!columns.ok) throw new Error(columns.error);
  edge.apply(
    BLOCK_LIST_ROWS.map((id, at) => rowOf("apps", [id], { settings: columns.value[at]! })),
  );
  await expect.poll(() => edge.metrics.value("patina_block_list_ranges"), POLL).toBe(1);
  await dialPeer(stack, port).outcome;
  expect(edge.metrics.value("patina_http_connections_blocked_total")).toBe(1);
});

test("a drain waits for an open connection, which has one line in the access log", async () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-tcp-"));
  stack.defer(() => rmSync(directory, { recursive: true }));
  const access_log = join(directory, "access.log");
  const edge = new TestEdge(stack, { ...ONE_PORT, access_log, drain_wait_ms: 0 });
  edge.plane.prepare({ http: null, https: null });
  await edge.plane.listen();
  const port = tcpPortOf(edge);
  edge.apply([claimRow(`:${port}`)]);
  edge.apply(await tcpMachine(stack, "m", (socket) => socket.pipe(socket)));
  const client = dialPeer(stack, port);
  client.socket.write("a");
  await client.text(1);
  const drained = edge.plane.drain(60_000);
  client.socket.end("bc");
  expect([await client.text(), await drained]).toEqual(["abc", 0]);
  const lines = readFileSync(access_log, "utf8").trimEnd().split("\n");
  expect(lines[0]).toMatch(/"id":"[\w-]{8,}".*"method":"TCP".*"target":"\/"/);
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([
    { protocol: "TCP", host: `:${port}`, status: 101, machine: "m", bytesIn: 3, bytesOut: 3 },
  ]);
});

test("an app with only a TCP service is announced to other regions while a port leads to it", () => {
  const { plane, table } = new TestEdge(stack, {});
  stack.defer(() => plane.drain(0));
  const edgeApply = (rows: RowChange[]) =>
    table.apply({ kind: "rows", rows, watermark: { databaseId: "d", dbVersion: 1 } });
  edgeApply(machineRows("m", { protocol: "tcp" }));
  expect(table.region.hasLocal("a")).toBe(false);
  edgeApply([claimRow(":5432")]);
  expect(table.region.hasLocal("a")).toBe(true);
  expect(table.explain(":5432", 0)).toMatchObject({
    service: { names: ["web"], tcp: "terminate" },
    candidates: [{ candidate: { machineId: "m" } }],
    excluded: [],
  });
  edgeApply([rowOf("hostnames", [":5432"], null)]);
  expect(table.region.hasLocal("a")).toBe(false);
});

async function claimed(proxy: object = {}) {
  const edge = await TestEdge.start(stack, { ...ONE_PORT, ...proxy });
  const port = tcpPortOf(edge);
  edge.apply([claimRow(`:${port}`)]);
  return { edge, port };
}

/** Sends a greeting, and closes when the client does. */
function greet(socket: Socket): void {
  socket.write("hi");
  socket.resume().on("end", () => socket.end());
}

/** Larger than the sockets' buffers, so that backpressure applies. */
const LARGE = randomBytes(12 * 2 ** 20);
