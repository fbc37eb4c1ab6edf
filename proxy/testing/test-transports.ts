/** Sends the same request to an app over HTTP/1.1, over HTTP/2 or through the edge of another region. */
import type { RequestListener } from "node:http";
import { ROOM, tableRowsOf } from "../../routing/regions/global-rows.ts";
import { hostnameRow, type MachineFacts, rowOf, settingsRow } from "../../routing/rows-fixture.ts";
import type { TestResponse } from "./test-client.ts";
import { TestEdge, type TestRequest } from "./test-edge.ts";
import { ask, http2Client } from "./test-http2.ts";
import { startRegions } from "./test-regions.ts";
import type { TestStack } from "./test-stack.ts";

export const TRANSPORTS = ["HTTP/1.1", "HTTP/2", "two regions"] as const;
export type Transport = (typeof TRANSPORTS)[number];

export interface TestRoute {
  /** The edges in the order in which a request reaches them. The last one has the machines. */
  readonly edges: readonly TestEdge[];
  /** Like `TestEdge.machine`, but also announces the app to the other region. */
  machine(id: string, listener: RequestListener, facts?: MachineFacts): Promise<void>;
  /** Replaces an app's settings on every edge. */
  configure(settings: object, app?: string): void;
  ask(target?: string, request?: TestRequest): Promise<TestResponse>;
}

/** `proxy` is the `[proxy]` section of every edge. */
export async function startRoute(
  stack: TestStack,
  transport: Transport,
  proxy: Parameters<typeof TestEdge.start>[1] = {},
): Promise<TestRoute> {
  const regions =
    transport === "two regions" ? await startRegions(stack, { near: proxy, far: proxy }) : null;
  const far = regions?.far ?? (await TestEdge.start(stack, proxy));
  const near = regions?.near ?? far;
  const edges = [...new Set([near, far])];
  return {
    edges,
    async machine(id, listener, facts = {}) {
      await far.machine(id, listener, facts);
      const { app = "a" } = facts;
      const where = { app_id: app, region: "ams", room: ROOM.some };
      const rows = [hostnameRow(app), rowOf("patina_region_apps", [app, "ams"], where)];
      regions?.near.apply(rows.flatMap((row) => tableRowsOf(row, "syd")));
    },
    configure(settings, app = "a") {
      for (const edge of edges) edge.apply([settingsRow(settings, app)]);
    },
    ask: (target = "/", request = {}) =>
      transport === "HTTP/2" ? askHttp2(stack, near, target, request) : near.ask(target, request),
  };
}

async function askHttp2(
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
