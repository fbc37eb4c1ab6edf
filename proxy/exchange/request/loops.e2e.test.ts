/** Tests apps that send a visitor's request, with its headers, back to an edge. */
import { get, type IncomingMessage, type RequestListener } from "node:http";
import { afterEach, expect, test, vi } from "vitest";

import { settingsRow } from "#routing/rows-fixture.ts";
import { PendingResponse } from "../../filters/cache/pending-response.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

test.each(TRANSPORTS)(
  "a request passes through a chain of four sites over %s",
  async (transport) => {
    const route = await startRoute(stack, transport, { via: true });
    const edge = route.edges[0] as TestEdge;
    for (const [app, next] of Object.entries({ a: "b", b: "c", c: "d" })) {
      const forward = forwarding(() => ({ edge, host: `${next}.test` }));
      await route.machine(app, forward, { app });
    }
    await route.machine("d", (_request, response) => response.end("last"), { app: "d" });
    expect(await route.ask()).toMatchObject({ status: 200, body: "last" });
  },
);

test("an app can forward a request to another path of its own hostname", async () => {
  const edge = await TestEdge.start(stack);
  const forward = forwarding(() => ({ edge, host: "a.test", path: "/api" }));
  await edge.machine("a1", (request, response) =>
    request.url === "/api" ? response.end("api") : forward(request, response),
  );
  expect(await edge.ask()).toMatchObject({ status: 200, body: "api" });
});

test.each([
  [1, 4],
  [2, 8],
  [3, 8],
])("a loop over two sites and %i edges gets 508 after %i passes", async (edgeCount, expected) => {
  const edges: TestEdge[] = [];
  let passes = 0;
  const forward = forwarding(({ headers }) => ({
    edge: edges[++passes % edgeCount] as TestEdge,
    host: headers.host === "a.test" ? "b.test" : "a.test",
  }));
  while (edges.length < edgeCount) {
    const edge = await TestEdge.start(
      stack,
      {},
      { replica: { node: `e${edges.length}`, region: "ams" } },
    );
    for (const app of ["a", "b"]) await edge.machine(app, forward, { app });
    edges.push(edge);
  }
  const { status, headers } = await (edges[0] as TestEdge).ask();
  expect([status, headers.get("patina-error"), passes]).toEqual([508, "PROXY_LOOP", expected]);
});

test("a loop gets 508 if its app forwards only the last line of each header", async () => {
  const edge = await TestEdge.start(stack);
  const forward = forwarding(() => ({ edge, host: "a.test" }));
  let passes = 0;
  await edge.machine("a1", (request, response) => {
    request.headers["cdn-loop"] = request.headersDistinct["cdn-loop"]?.at(-1);
    if (++passes > 10) response.end();
    else forward(request, response);
  });
  expect([(await edge.ask()).status, passes]).toEqual([508, 4]);
});

test("a looping request does not wait for the cache fetch of its own earlier pass", async () => {
  const join = vi.spyOn(PendingResponse.prototype, "join");
  const edge = await TestEdge.start(stack);
  await edge.machine(
    "a1",
    forwarding(() => ({ edge, host: "a.test" })),
  );
  edge.apply([settingsRow({ cache: true })]);
  expect((await edge.ask()).status).toBe(508);
  expect(join).not.toHaveBeenCalled();
});

interface Destination {
  readonly edge: TestEdge;
  readonly host: string;
  readonly path?: string;
}

function forwarding(destinationOf: (request: IncomingMessage) => Destination): RequestListener {
  return (request, response) => {
    const { edge, host, path = "/" } = destinationOf(request);
    const headers = { ...request.headers, host };
    get({ host: "127.0.0.1", port: edge.port, path, headers, agent: false }, (received) => {
      received.pipe(response.writeHead(received.statusCode ?? 502, received.headers));
    }).on("error", () => response.destroy());
  };
}
