/** Tests that a connection which NTLM or Negotiate has authenticated serves only the client that signed in. */
import { execFile } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo, Socket } from "node:net";
import { promisify } from "node:util";
import { afterEach, describe, expect, test } from "vitest";

import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { tableRowsOf } from "#routing/regions/global-rows.ts";
import { hostnameRow, machineRows, rowOf } from "#routing/rows-fixture.ts";
import { checkRow } from "#routing/table/large-apps-fixture.ts";
import { until } from "../filters/cache/cache-fixture.ts";
import { NTLM_HELLO, ntlmApp, ntlmSignIn } from "../testing/ntlm-app.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { ask, http2Client } from "../testing/test-http2.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

describe.each(TRANSPORTS)("over %s", (transport) => {
  test("each client keeps its own NTLM session among several machines, and others stay anonymous", async () => {
    const { connect } = await startApp(transport, { machineCount: 4 });
    const [alice, bob, other] = [await connect(), await connect(), await connect()];
    await alice.get(NTLM_HELLO);
    await bob.get(NTLM_HELLO);
    expect([await alice.get(ntlmSignIn("alice")), await bob.get(ntlmSignIn("bob"))]).toEqual([
      "alice",
      "bob",
    ]);
    for (let round = 0; round < 10; round += 1) {
      const users = [await alice.get(), await other.get(), await bob.get()];
      expect(users).toEqual(["alice", "anonymous", "bob"]);
    }
  });

  test("an authenticated connection closes with its client's connection", async () => {
    const { connect, sockets } = await startApp(transport);
    const alice = await connect();
    await alice.signIn("alice");
    expect(sockets.size).toBe(1);
    alice.close();
    await until(() => sockets.size === 0);
  });

  test("an HTTP/2 machine's authenticated connection serves only its client, and closes with it", async () => {
    const { connect, route } = await startApp(transport, { machineCount: 0 });
    const counts = await publishHttp2Machine(route.edges.at(-1) as TestEdge);
    const [alice, other] = [await connect(), await connect()];
    expect(await other.get()).toBe("anonymous");
    await alice.signIn("alice");
    expect([await other.get(), await alice.get(), counts.open]).toEqual(["anonymous", "alice", 2]);
    alice.close();
    await until(() => counts.open === 1);
  });

  test("the cache does not store the page of a request that follows the handshake", async () => {
    const { connect, route } = await startApp(transport);
    route.configure({ cache: true, response_headers: { "cache-control": "max-age=600" } });
    const [alice, other] = [await connect(), await connect()];
    await alice.signIn("alice");
    expect([await alice.get(), await other.get()]).toEqual(["alice", "anonymous"]);
  });

  test("an auth app can use NTLM, and its connection serves only one client's checks", async () => {
    const { connect, route } = await startApp(transport, { machineCount: 0 });
    await route.machine("a1", (_request, response) => response.end("page"));
    await route.machine("auth", ntlmApp, { app: "auth" });
    route.configure({ auth_from: ["a"] }, "auth");
    route.configure({ forward_auth: { app: "auth", path: "/" } });
    const [alice, other] = [await connect(), await connect()];
    await alice.get(NTLM_HELLO);
    const bodies = [await alice.get(ntlmSignIn("alice")), await other.get(), await alice.get()];
    expect(bodies).toEqual(["page", "anonymous", "page"]);
  });

  test("the visitors on a trusted proxy's connection have separate sessions", async () => {
    const { connect } = await startApp(transport, { proxy: { trusted_proxies: ["127.0.0.1/32"] } });
    const proxy = await connect();
    const [alice, other] = [{ "x-forwarded-for": "192.0.2.1" }, { "x-forwarded-for": "192.0.2.2" }];
    await proxy.signIn("alice", alice);
    expect([await proxy.get(other), await proxy.get(alice)]).toEqual(["anonymous", "alice"]);
  });
});

test.each([
  { authorization: "Negotiate alice" },
  { Authorization: "nTlM alice" },
  { authorization: "Nego2 alice" },
  { authorization: "Kerberos alice" },
  { authorization: "Basic eDp5,\tnegotiate alice" },
  { "Proxy-Authorization": "Negotiate alice" },
  { "proxy-authorization": "Basic eDp5", AUTHORIZATION: "Negotiate alice" },
])("the credentials %j make a connection private", async (headers) => {
  const { connect } = await startApp("HTTP/1.1");
  const [alice, other] = [await connect(), await connect()];
  const users = [await alice.get(headers), await other.get(), await alice.get()];
  expect(users).toEqual(["alice", "anonymous", "alice"]);
});

test("requests with other credentials share one connection", async () => {
  const { connect, sockets } = await startApp("HTTP/1.1");
  for (const authorization of ["Bearer ntlm", "Basic eDp5", ""])
    await (await connect()).get({ authorization, "x-next": "a, NTLM b" });
  expect(sockets.size).toBe(1);
});

test("credentials that an app's settings add close their connection after the response", async () => {
  const { connect, route, sockets } = await startApp("HTTP/1.1");
  route.configure({ request_headers: { "x-first": "1", Authorization: "Negotiate service" } });
  expect(await (await connect()).get()).toBe("service");
  await until(() => sockets.size === 0);
});

test("a trusted proxy's visitor without a valid address keeps no session", async () => {
  const proxy = { trusted_proxies: ["127.0.0.1/32"] };
  const client = await (await startApp("HTTP/1.1", { proxy })).connect();
  const unknown = { "x-forwarded-for": "unknown" };
  expect(await client.get({ ...unknown, authorization: "Negotiate alice" })).toBe("alice");
  expect(await client.get(unknown)).toBe("anonymous");
});

test("a gateway keeps no session on an unmarked connection, which an older edge shares between clients", async () => {
  const { far, gatewayPort, caFile, clientFiles } = await startRegions(stack);
  const counts = await publishHttp2Machine(far);
  const curl = async (...headers: string[]): Promise<string> => {
    const tls = [
      "--cacert",
      caFile,
      "--cert",
      clientFiles.cert_file,
      "--key",
      clientFiles.key_file,
    ];
    const common = [
      "-s",
      ...tls,
      "-H",
      "host: a.test",
      "-H",
      "x-forwarded-for: 192.0.2.1",
      ...headers,
    ];
    const url = `https://127.0.0.1:${gatewayPort}/`;
    const first = [...common, "-H", "authorization: Negotiate alice", url];
    return (await run("curl", [...first, "--next", ...common, "-w", " %{num_connects}", url]))
      .stdout;
  };
  expect(await curl()).toBe("aliceanonymous 0");
  await until(() => counts.open === 1);
  expect(await curl("-H", "x-forwarded-private: 1")).toBe("alicealice 0");
});

test("a session stays with one of a region's gateways", async () => {
  const { near, far, global } = await startRegions(stack);
  const second = await TestEdge.start(
    stack,
    {},
    { global, replica: { node: "second", region: "ams" } },
  );
  const port = await far.machine("a1", ntlmApp);
  second.apply([hostnameRow(), ...machineRows("a1", { port })]);
  const address = `127.0.0.1:${second.portByListener.get("gateway")}`;
  const row = rowOf("patina_gateways", ["second"], { region: "ams", state: "ready", address });
  near.apply(tableRowsOf(row, "syd"));
  const alice = await connectTo(near, "HTTP/1.1");
  await alice.signIn("alice");
  for (let round = 0; round < 20; round += 1) expect(await alice.get()).toBe("alice");
});

test("a session leaves a cordoned machine", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("old", ntlmApp);
  const alice = await connectTo(edge, "HTTP/1.1");
  await alice.signIn("alice");
  await edge.machine("new", (_request, response) => response.end("new"));
  expect(await alice.get()).toBe("alice");
  edge.apply([checkRow("old", CORDON_CHECK.service, CORDON_CHECK.name, "critical")]);
  expect(await alice.get()).toBe("new");
});

test("idle private connections stay within a machine's limit, and make room for other clients", async () => {
  const proxy = { upstream_connections_max: 2 };
  const { connect, sockets } = await startApp("HTTP/1.1", { proxy });
  expect(await (await connect()).get()).toBe("anonymous");
  for (const user of ["a", "b", "c", "d"]) await (await connect()).signIn(user);
  expect(await (await connect()).get()).toBe("anonymous");
  await until(() => sockets.size === 2);
});

test.each([
  ["GET", []],
  ["HEAD", ["--head"]],
  ["POST", ["--data", "a=1"]],
  ["GET after a probe for schemes", ["--anyauth"]],
])("curl signs in with NTLM for a %s", async (_name, flags) => {
  const { route } = await startApp("two regions", { machineCount: 3 });
  const url = `http://127.0.0.1:${route.edges[0]?.port}/`;
  const options = ["-s", "--ntlm", "-u", "alice:x", "-H", "host: a.test", "-w", " %{http_code}"];
  expect((await run("curl", [...options, ...flags, url])).stdout).toMatch(/ 200$/);
});

const run = promisify(execFile);

type Headers = Readonly<Record<string, string | undefined>>;

interface AppOptions {
  readonly machineCount?: number;
  readonly proxy?: Parameters<typeof startRoute>[2];
}

async function startApp(transport: Transport, { machineCount = 1, proxy }: AppOptions = {}) {
  const route = await startRoute(stack, transport, { overload: { loop_delay_ms: 0 }, ...proxy });
  const sockets = new Set<Socket>();
  for (let index = 0; index < machineCount; index += 1) {
    await route.machine(`a${index}`, (request, response) => {
      const { socket } = request;
      if (!sockets.has(socket)) sockets.add(socket.on("close", () => sockets.delete(socket)));
      ntlmApp(request, response);
    });
  }
  return { route, sockets, connect: () => connectTo(route.edges[0] as TestEdge, transport) };
}

async function publishHttp2Machine(edge: TestEdge): Promise<{ open: number }> {
  const counts = { open: 0 };
  const server = createServer(ntlmApp).on("session", (session) => {
    counts.open += 1;
    session.on("close", () => (counts.open -= 1));
    stack.defer(() => session.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => void server.close());
  const { port } = server.address() as AddressInfo;
  edge.apply([hostnameRow(), ...machineRows("h2", { port, protocol: "h2c" })]);
  return counts;
}

/** Opens one client connection. `get` returns a response's body. */
async function connectTo(edge: TestEdge, transport: Transport) {
  const client = await (transport === "HTTP/2" ? connectHttp2(edge) : connectHttp1(edge));
  const signIn = async (user: string, headers: Headers = {}): Promise<void> => {
    await client.get({ ...headers, ...NTLM_HELLO });
    expect(await client.get({ ...headers, ...ntlmSignIn(user) })).toBe(user);
  };
  return { ...client, signIn };
}

async function connectHttp1(edge: TestEdge) {
  const client = await stack.client(edge);
  const get = async (headers: Headers = {}): Promise<string> => {
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
    client.write(`GET / HTTP/1.1\r\nhost: a.test\r\n${lines.join("")}\r\n`);
    return (await client.response()).body;
  };
  return { get, close: (): void => void client.socket.destroy() };
}

async function connectHttp2(edge: TestEdge) {
  const client = await http2Client(stack, edge);
  const get = async (headers: Headers = {}): Promise<string> =>
    String((await ask(client, { ":authority": "a.test", ...headers })).body);
  return { get, close: (): void => client.destroy() };
}
