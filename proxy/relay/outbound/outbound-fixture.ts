/** Runs an edge's dialer and hubs, and the relays of an outbound-only host, in one thread. */
import { mkdirSync } from "node:fs";
import { createServer } from "node:net";
import { expect, onTestFinished } from "vitest";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { Platform } from "#tests/support/enrollment-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import type { Sockets } from "../../sockets/types.ts";
import { RELAY_METRICS } from "../host/metrics.ts";
import { FaultyPath, listen, type RelaySetup, setUpRelay } from "../relay-fixture.ts";
import { RelayPeers } from "../relay-peers.ts";
import { RelayServer } from "../host/relay-server.ts";
import { EdgeLinks } from "./edge-links.ts";
import { listHostSessions } from "./hub-client.ts";
import { Hub } from "./hub.ts";

/** The platform must have the restricted host `home`. */
export async function setUpOutbound(platform: Platform, sockets: Sockets, setup: RelaySetup = {}) {
  const base = await setUpRelay(platform, sockets, { ...setup, host: "home" });
  const { stateFolder, conditions, counts } = base;
  mkdirSync(stateFolder, { recursive: true });
  const service = { ...base.service, machineId: "home~m" };
  const createRelay = (host: string) => {
    const slots = MetricSlots.allocate(RELAY_METRICS, 1);
    const peers = new RelayPeers(platform.config(host), stateFolder, conditions.log);
    onTestFinished(() => peers.close());
    const parts = { sockets, peers, stateFolder, log: conditions.log, metrics: slots.writer(0) };
    const server = new RelayServer({
      ...parts,
      connectionsMax: 10_000,
      resolve: (place) => place,
      onOther: (socket) => socket.destroy(),
      onOutbound: (...connection) => hubs.at(-1)?.accept(...connection),
    });
    server.services.apply({ isComplete: true, byMachine: new Map([["m", [service]]]) });
    const read = (name: string) => slots.read(`patina_relay_${name}`).series[0]?.value;
    return { ...parts, server, read };
  };
  const edge = createRelay("first");
  const hubs: Hub[] = [];
  /** Starts the hub that receives all further connections. */
  const startHub = (): Hub => {
    const hub = new Hub(edge);
    hubs.push(hub);
    onTestFinished(() => hub.close());
    return hub;
  };
  const listener = createServer();
  const path = new FaultyPath(await listen(listener));
  const { port } = await listen(path.server);
  const stop = sockets.accept(listener, {
    onConnection: (handle) => edge.server.accept(handle),
    onAcceptError: (errno) => expect.fail(`accept failed with ${errno}`),
  });
  onTestFinished(stop);
  onTestFinished(() => path.close());
  const startHost = ({ host = "home", instance = "a", name = "first", ip = "127.0.0.1" } = {}) => {
    const relay = createRelay(host);
    const links = new EdgeLinks(relay);
    links.apply({ instance, edges: [{ name, address: `${ip}:${port}` }] });
    onTestFinished(() => links.close());
    return { ...relay, links };
  };
  const open: typeof base.open = (options) =>
    base.open({ ...service, via: { name: "home", relay: undefined }, ...options });
  const untilSessions = (count: number) =>
    until(`the host has ${count} sessions`, async () => {
      const [report] = await listHostSessions(stateFolder);
      return (report?.sessions ?? 0) === count;
    });
  const parts = { hub: startHub(), edge, path, port, service, stateFolder, conditions, counts };
  return { ...parts, dialer: base.hosts, startHub, startHost, open, untilSessions };
}
