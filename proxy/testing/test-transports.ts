/** Sends the same request to an app over HTTP/1.1, over HTTP/2 or through the edge of another region. */
import type { RequestListener } from "node:http";
import { ROOM, tableRowsOf } from "#routing/regions/global-rows.ts";
import { hostnameRow, type MachineFacts, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import type { TestResponse } from "./test-client.ts";
import { TestEdge, type TestRequest } from "./test-edge.ts";
import { ask, http2Client } from "./test-http2.ts";
import { startRegions } from "./test-regions.ts";
import type { TestStack } from "./test-stack.ts";

export const TRANSPORTS = ["HTTP/1.1", "HTTP/2", "two regions"] as const;
/** Like "two regions", but the first edge starts by trying a nearer region that has no machines. */
export const FAILOVER = "a failover to another region";
export type Transport = (typeof TRANSPORTS)[number] | typeof FAILOVER;

export interface TestRoute {
  /** The edges in the order in which a request reaches them. The last one has the machines. */
  readonly edges: readonly TestEdge[];
  /** Like `TestEdge.machine`, but also announces the app to the other region. */
  machine(id: string, listener: RequestListener, facts?: MachineFacts): Promise<void>;
  /** Replaces an app's settings on every edge. */
  configure(settings: object, app?: string): void;
  ask(target?: string, request?: TestRequest): Promise<TestResponse>;
}

/** Every edge gets the same `[proxy]` section and other config sections. */
export async function startRoute(
  stack: TestStack,
  transport: Transport,
  proxy: Parameters<typeof TestEdge.start>[1] = {},
  sections: Parameters<typeof TestEdge.start>[2] = {},
): Promise<TestRoute> {
  // Otherwise, measured round-trip times would soon make the first edge try the other region first.
  const app_defaults = { ...proxy.app_defaults, preferred_regions: ["sin"] };
  const nearProxy = transport === FAILOVER ? { ...proxy, app_defaults } : proxy;
  const regions = transport.startsWith("HTTP")
    ? null
    : await startRegions(stack, { near: nearProxy, far: proxy }, { near: sections, far: sections });
  const far = regions?.far ?? (await TestEdge.start(stack, proxy, sections));
  const near = regions?.near ?? far;
  const replica = { node: "empty", region: "sin" };
  const empty =
    transport === FAILOVER
      ? await TestEdge.start(stack, proxy, { ...sections, global: regions?.global, replica })
      : null;
  if (empty !== null) near.apply(gatewayRows(empty, replica));
  const edges = [...new Set([near, empty ?? far, far])];
  return {
    edges,
    async machine(id, listener, facts = {}) {
      await far.machine(id, listener, facts);
      const { app = "a" } = facts;
      const rows = (empty === null ? ["ams"] : ["ams", "sin"]).map((region) =>
        rowOf("patina_region_apps", [app, region], { app_id: app, region, room: ROOM.some }),
      );
      regions?.near.apply([hostnameRow(app), ...rows].flatMap((row) => tableRowsOf(row, "syd")));
      empty?.apply([hostnameRow(app)]);
    },
    configure(settings, app = "a") {
      for (const edge of edges) edge.apply([settingsRow(settings, app)]);
    },
    ask: (target = "/", request = {}) =>
      transport === "HTTP/2"
        ? sendOverHttp2(stack, near, target, request)
        : near.ask(target, request),
  };
}

function gatewayRows(edge: TestEdge, { node, region }: { node: string; region: string }) {
  const address = `127.0.0.1:${edge.portByListener.get("gateway")}`;
  return [
    rowOf("patina_regions", [region], { region, state: "in" }),
    rowOf("patina_gateways", [node], { region, state: "ready", address }),
  ].flatMap((row) => tableRowsOf(row, "syd"));
}

async function sendOverHttp2(
  stack: TestStack,
  edge: TestEdge,
  target: string,
  { host = "a.test", body, method = body === undefined ? "GET" : "POST", headers }: TestRequest,
): Promise<TestResponse> {
  const client = await http2Client(stack, edge);
  const pseudo = { ":authority": host, ":path": target, ":method": method };
  const response = await ask(client, { ...pseudo, ...headers }, body);
  client.destroy();
  const entries = Object.entries(response.headers).filter(([name]) => !name.startsWith(":"));
  return {
    status: response.headers[":status"] ?? 0,
    headers: new Map(entries.map(([name, value]) => [name, [value].flat().join(", ")])),
    bytes: response.body,
    body: response.body.toString("latin1"),
  };
}
