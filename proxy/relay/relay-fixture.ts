/** Connects an edge's dialer to a relay in one thread, with certificates from a real signer. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { expect, type MockInstance, onTestFinished, vi } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { FairLimit } from "#base/shared-memory/fair-limit.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { Place } from "#routing/types.ts";
import type { Platform } from "#tests/support/enrollment-fixture.ts";
import { ReadBuffers } from "../sockets/read-buffers.ts";
import type { SocketHandle, Sockets } from "../sockets/types.ts";
import { upstreamTlsOfApp } from "../tls/upstream-tls.ts";
import type { Upstream } from "../upstream/types.ts";
import { UpstreamConnection } from "../upstream/upstream-connection.ts";
import { RELAY_METRICS } from "./host/metrics.ts";
import { RelayDialer } from "./edge/relay-dialer.ts";
import { RelayPeers } from "./relay-peers.ts";
import { RelayServer } from "./host/relay-server.ts";

export interface RelaySetup {
  readonly edgeMode?: "on" | "off";
  readonly host?: string;
  /** The host that the edge expects. */
  readonly name?: string;
  readonly edge?: string;
  /** Serves each connection to the service. The default echoes it. */
  readonly app?: (socket: Socket) => unknown;
  readonly connectionsMax?: number;
  /** The name of the state directory. */
  readonly stateName?: string;
  /** Whether the edge reaches the relay through the returned `path`, which can fail. */
  readonly hasFaultyPath?: boolean;
}

interface OpenOptions extends Partial<Upstream> {
  readonly isTunnel?: boolean;
  readonly hasAlternative?: boolean;
  readonly serverName?: string;
  /** Receives the connection before it is established. */
  readonly onDial?: (connection: UpstreamConnection) => void;
}

export async function setUpRelay(platform: Platform, sockets: Sockets, setup: RelaySetup = {}) {
  const { host = "worker", name = host, edge = "first", connectionsMax = 10_000 } = setup;
  const conditions = new ConditionsFixture();
  const { log } = conditions;
  const counts = { app: 0, openInApp: 0, relay: 0, edgeProgress: 0, hostProgress: 0 };
  const stateFolder = platform.path(host, setup.stateName ?? randomBytes(4).toString("hex"));
  const place = await startApp(counts, setup.app);
  const service = { ...place, machineId: "m", appId: "shop", serviceName: "web" };
  const onProgress = () => (counts.hostProgress += 1);
  const peers = new RelayPeers(platform.config(host), stateFolder, log, onProgress);
  const metrics = MetricSlots.allocate(RELAY_METRICS, 1);
  const relay = new RelayServer({
    sockets,
    peers,
    connectionsMax,
    metrics: metrics.writer(0),
    log,
    resolve: (published) => published,
    onOther: (socket) => socket.destroy(),
  });
  const publish = (machine: string, appId: string): void =>
    relay.services.apply({
      isComplete: false,
      byMachine: new Map([[machine, [{ ...service, appId }]]]),
    });
  publish("m", "shop");
  const server = createServer();
  const address = await listen(server);
  const path = new FaultyPath(address);
  const via = { name, relay: setup.hasFaultyPath ? await listen(path.server) : address };
  const closeSpies: MockInstance[] = [];
  const countOpenSessions = () => closeSpies.filter(({ mock }) => mock.calls.length === 0).length;
  const stop = acceptFrom(server, sockets, (handle) => {
    counts.relay += 1;
    closeSpies.push(vi.spyOn(handle, "close"));
    relay.accept(handle);
  });
  const config = platform.config(edge);
  const windows = FairLimit.own(4_096, 1 / 2);
  const hosts = new RelayDialer({
    config: {
      ...config,
      proxy: { ...config.proxy, threads: 64 },
      relay: { ...config.relay, mode: setup.edgeMode ?? "on" },
    },
    stateFolder,
    log,
    windows,
    onProgress: () => (counts.edgeProgress += 1),
  });
  onTestFinished(async () => {
    stop();
    path.close();
    hosts.close();
    await relay.drain(0);
    peers.close();
  });
  const open = (options: OpenOptions = {}) =>
    openLink(platform, { sockets, hosts }, { ...UPSTREAM, ...service, via, ...options });
  const parts = { relay, hosts, peers, counts, conditions, metrics, windows, path };
  return { ...parts, open, publish, stop, service, address, stateFolder, countOpenSessions };
}

/** Passes a listening server's connections to `onConnection`, until the returned function is called. */
export function acceptFrom(
  server: Server,
  sockets: Sockets,
  onConnection: (handle: SocketHandle) => void,
): () => void {
  return sockets.accept(server, {
    onConnection,
    onAcceptError: (errno) => expect.fail(`accept failed with ${errno}`),
  });
}

/** Forwards TCP connections, and applies faults to those that exist at the time. */
export class FaultyPath {
  readonly server = createServer({ allowHalfOpen: true, noDelay: true });
  readonly #pairs: (readonly [edge: Socket, host: Socket])[] = [];

  constructor(relay: Place) {
    this.server.on("connection", (edge) => {
      const host = connect({ ...relay, allowHalfOpen: true, noDelay: true });
      edge.on("error", () => host.destroy()).pipe(host);
      host.on("error", () => edge.destroy()).pipe(edge);
      this.#pairs.push([edge, host]);
    });
  }

  /** Stops forwarding in both directions, and returns a function that resumes it. */
  freeze(): () => void {
    const pairs = [...this.#pairs];
    for (const socket of pairs.flat()) socket.unpipe().pause();
    return () => {
      for (const [edge, host] of pairs) edge.pipe(host).pipe(edge);
    };
  }

  /** Ends each connection with a FIN in both directions. */
  truncate(): void {
    for (const socket of this.#pairs.flat()) socket.unpipe().resume().end();
  }

  close(): void {
    this.server.close();
    for (const socket of this.#pairs.flat()) socket.destroy();
  }
}

async function startApp(
  counts: { app: number; openInApp: number },
  app: RelaySetup["app"] = (socket) => socket.pipe(socket),
): Promise<Place> {
  const machine = createServer({ allowHalfOpen: true, noDelay: true }, (socket) => {
    counts.app += 1;
    counts.openInApp += 1;
    socket.on("close", () => (counts.openInApp -= 1));
    app(socket.on("error", () => socket.destroy()));
  });
  onTestFinished(() => void machine.close());
  return await listen(machine);
}

async function openLink(
  platform: Platform,
  options: { sockets: Sockets; hosts: RelayDialer },
  {
    isTunnel = false,
    hasAlternative = false,
    serverName = "127.0.0.1",
    onDial,
    ...upstream
  }: Upstream & OpenOptions,
) {
  const connection = new UpstreamConnection({
    ...options,
    upstream,
    buffers: BUFFERS,
    delay: null,
    tls: () =>
      upstreamTlsOfApp({ ca: platform.read("first", "tls/ca.pem"), server_name: serverName }),
    isHttp2: false,
    isTunnel,
    isSelf: () => false,
    onIdleBroken: () => undefined,
    onGone: () => undefined,
  });
  const opening = Promise.withResolvers<string>();
  const ending = Promise.withResolvers<string>();
  const received: Buffer[] = [];
  const relayDraining = vi.fn<() => void>();
  let onBytes = (): void => undefined;
  connection.owner = {
    relayDraining,
    appId: upstream.appId,
    claimAlternative: () => hasAlternative,
    isAwaitingResponse: false,
    upstreamConnected: () => opening.resolve("connected"),
    upstreamBytes: (bytes, start, end) => {
      received.push(Buffer.from(bytes.subarray(start, end)));
      onBytes();
    },
    upstreamEnded: () => ending.resolve("end"),
    upstreamClosed: ending.resolve,
    upstreamDrained: () => undefined,
  };
  onDial?.(connection);
  /** Sends a short text, and returns the next bytes that arrive, or the cause of the connection's end. */
  const exchange = (text: string): Promise<string> => {
    const reply = new Promise<string>((done) => (onBytes = () => done(String(received.at(-1)))));
    connection.write(Buffer.from(text));
    return Promise.race([reply, ending.promise]);
  };
  const result = await Promise.race([opening.promise, ending.promise]);
  return { connection, result, received, relayDraining, exchange, ending: ending.promise };
}

export async function listen(server: Server, port = 0): Promise<Place> {
  await once(server.listen({ host: "127.0.0.1", port, backlog: 4_096 }), "listening");
  return { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
}

const BUFFERS = new ReadBuffers();
const UPSTREAM = {
  key: "",
  nodeId: "",
  region: "",
  rttMs: 0,
  isTls: false,
  isHttp2: false,
  isGateway: false,
};
