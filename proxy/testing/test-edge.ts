/**
 * Runs a real data plane from a config on the test's thread. The test fills its routing table
 * directly, and its machines are real servers.
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import type { RequestListener } from "node:http";
import type { z } from "zod";
import { http3AddonPath, socketsAddonPath } from "#scripts/setup/paths.js";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, type MachineFacts, rowsEvent } from "#routing/rows-fixture.ts";
import {
  allocateSharedTable,
  planOfReader,
  type SharedTablePlan,
} from "#routing/table/shared-table.ts";
import type { RowChange } from "#routing/types.ts";
import { RateTable } from "#routing/rates/rate-table.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { attachLoop } from "#watchdog/watchdog.ts";
import { handleOf } from "#watchdog/supervisor/http3-sockets.ts";
import { configFile, type proxySection } from "../config/config.ts";
import { ProcessLimits } from "../exchange/core/process-limits.ts";
import { PROXY_METRICS } from "../data-plane/metrics.ts";
import { DataPlane, type PlaneOutputs } from "../data-plane/data-plane.ts";
import type { RequestPlan } from "../data-plane/dry-run/request-plan.ts";
import type { Http3Socket } from "../data-plane/http3-service.ts";
import { RequestOutputs } from "../process/request-outputs.ts";
import { hasScheme, readRequest } from "../table-builder/views/typed-request.ts";
import type { TypedRequest } from "../table-builder/views/view-queries.ts";
import { ConnectionSlots } from "../upstream/core/connection-slots.ts";
import { allocateUsage } from "../usage/usage-layout.ts";
import type { TestResponse } from "./test-client.ts";
import type { TestStack } from "./test-stack.ts";

export interface TestRequest {
  readonly host?: string;
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

export interface TestHttp3Options extends Partial<
  Pick<Http3Socket, "steeringByte" | "handshakeLimits" | "resetDelayMs">
> {
  /** The address to bind. Default 127.0.0.1. */
  readonly host?: string;
}

type OtherSections = Pick<
  z.input<typeof configFile>,
  "replica" | "global" | "tracing" | "acme" | "certificates"
>;

/** A test edge, in the region `ams` by default. The app `a` has the hostname `a.test`. */
export class TestEdge {
  readonly table: RoutingTable;
  readonly shared: SharedTablePlan;
  readonly plane: DataPlane;
  readonly outputs: PlaneOutputs;
  readonly metrics = MetricSlots.allocate(PROXY_METRICS, 1);
  readonly limits = ProcessLimits.allocate([1, 2]);
  readonly usage = allocateUsage(["main"], 2 ** 20, "unused");
  readonly logged: Record<string, unknown>[] = [];
  readonly wakes: WakeRequest[] = [];
  readonly portByListener = new Map<string, number>();
  readonly #stack: TestStack;

  /** Starts an edge. `proxy` is the `[proxy]` section of a config file. */
  static async start(
    stack: TestStack,
    proxy: z.input<typeof proxySection> = {},
    sections: OtherSections = {},
  ): Promise<TestEdge> {
    const edge = new TestEdge(stack, proxy, sections);
    edge.plane.setReady();
    edge.plane.prepare({ http: null, https: null });
    await edge.plane.listen();
    stack.defer(() => edge.plane.drain(0));
    // On Node's sockets, a test would pass without running the addon.
    const fallback = edge.logged.find(({ event }) => event === "sockets-addon-unusable");
    if (fallback !== undefined) throw new Error(JSON.stringify(fallback));
    return edge;
  }

  constructor(stack: TestStack, proxy: z.input<typeof proxySection>, sections: OtherSections = {}) {
    this.#stack = stack;
    const size = { bytesMax: 2 ** 22, servicesMax: 256, hostsMax: 64 };
    const shared = (this.shared = allocateSharedTable({ ...size, readers: 2, salt: [1, 2] }));
    this.table = new RoutingTable({
      standpoint: { region: sections.replica?.region ?? "ams" },
      shared,
    });
    const loop = attachLoop({ buffer: allocateLoops(1), loop: 0 });
    stack.defer(() => loop.leave());
    const config = configFile.parse({
      db: { path: "unused.db" },
      gossip: { addr: "127.0.0.1:0", plaintext: true },
      proxy: { http: "127.0.0.1:0", ...proxy },
      replica: { node: "edge", region: "ams" },
      ...sections,
    });
    this.outputs = new RequestOutputs(config, ["main"]).of("main");
    this.plane = new DataPlane({
      addonPath: socketsAddonPath(),
      loop: "main",
      config,
      outputs: this.outputs,
      metrics: this.metrics.writer(0),
      beat: loop.beat,
      log: createLogger({
        level: "warn",
        nowMs: () => Date.now(),
        write: (line) => void this.logged.push(JSON.parse(line)),
      }),
      table: planOfReader(shared, 1),
      load: ConnectionSlots.allocate({}),
      limits: this.limits,
      rates: RateTable.allocate([1, 2], 256),
      usage: this.usage.banks["main"],
      ticketKeys: new Uint8Array(48),
      onHostMoved: () => undefined,
      onWake: (request) => void this.wakes.push(request),
      onBound: ({ name, places }) => void this.portByListener.set(name, places[0]?.port ?? 0),
    });
  }

  get port(): number {
    return this.plane.address?.port ?? 0;
  }

  /** Serves HTTP/3 on a free UDP port, and returns that port. The edge needs `http3` and `tls.addr`. */
  async listenForHttp3({ host = "127.0.0.1", ...options }: TestHttp3Options = {}): Promise<number> {
    const socket = createSocket(host.includes(":") ? "udp6" : "udp4").bind(0, host);
    await once(socket, "listening");
    const { port } = socket.address();
    const [addonPath = "", secret] = [http3AddonPath(), new Uint8Array(32)];
    try {
      const { fd } = handleOf(socket);
      await this.plane.listenForHttp3({ addonPath, fd, secret, steeringByte: 0, ...options });
    } finally {
      socket.close();
    }
    return port;
  }

  apply(rows: readonly RowChange[]): void {
    this.table.apply(rowsEvent(rows));
  }

  /**
   * Starts a server and publishes it as a machine with its app's hostname. Its responses carry its
   * ID in `x-machine`.
   */
  async machine(id: string, listener: RequestListener, facts: MachineFacts = {}): Promise<number> {
    const port = await this.#stack.http((request, response) => {
      response.setHeader("x-machine", id);
      listener(request, response);
    });
    this.apply([hostnameRow(facts.app), ...machineRows(id, { ...facts, port })]);
    return port;
  }

  /** Sends one request on a new connection and returns the response. */
  async ask(target = "/", request: TestRequest = {}): Promise<TestResponse> {
    const { host = "a.test", body, method = body === undefined ? "GET" : "POST" } = request;
    const length = body === undefined ? {} : { "content-length": String(body.length) };
    const headers = Object.entries({ host, ...length, ...request.headers });
    const lines = headers.map(([name, value]) => `${name}: ${value}\r\n`).join("");
    const client = await this.#stack.client(this);
    client.write(`${method} ${target} HTTP/1.1\r\n${lines}\r\n${body ?? ""}`);
    const response = await client.response();
    client.socket.destroy();
    return response;
  }

  /** Predicts a request as `patina explain` does. `url` can also be a hostname or a port claim. */
  explain(url = "http://a.test/", typed: TypedRequest = {}): Promise<RequestPlan> {
    return this.plane.planRequest({ ...readRequest(url, typed), isSchemeAssumed: !hasScheme(url) });
  }

  /**
   * Sends `count` requests in sequence. Returns the responding machine's ID, or the error code, for
   * each.
   */
  async answerers(count: number, request: TestRequest = {}): Promise<string[]> {
    const found: string[] = [];
    while (found.length < count) found.push(answererOf(await this.ask("/", request)));
    return found;
  }
}

export function answererOf({ headers }: TestResponse): string {
  return headers.get("x-machine") ?? headers.get("patina-error") ?? "";
}
