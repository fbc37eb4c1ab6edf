import type { ServerResponse } from "node:http";
import { afterEach, describe, expect, test } from "vitest";
import { type MachineFacts, machineRows } from "#routing/rows-fixture.ts";
import { ProcessLimits } from "../../exchange/core/process-limits.ts";
import { exampleWith } from "../../testing/docs-fixture.ts";
import { answererOf } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const HEADER = "mcp-session-id";
const SETTINGS = exampleWith("sticky_issued_header");

describe.each(["HTTP/1.1", "HTTP/2", "two regions"] as const)("over %s", (transport) => {
  test.for([{}, { sticky_header: HEADER }, { sticky_cookie: "s" }])(
    "a session stays on the machine that issued its ID, which receives the ID unchanged (%o)",
    async (settings) => {
      const { route, open, send } = await setUp(transport);
      route.configure({ ...SETTINGS, ...settings });
      for (let count = 0; count < 4; count += 1) {
        const { id, machine } = await open();
        for (const response of await Promise.all([send(id), send(id), send(id)])) {
          expect([answererOf(response), response.body]).toEqual([machine, `${machine}.x~1`]);
          expect(response.headers.get(HEADER)).toBe(id);
        }
      }
    },
  );

  test("a session waits for its machine at the hard limit, and does not block new sessions", async () => {
    const { route, open, send, held } = await setUp(transport, { hard: 1 });
    const { queuedRequests } = new ProcessLimits(route.edges.at(-1)!.limits, {});
    const { id, machine } = await open();
    const first = send(id, "/hold");
    const response = await held;
    const second = send(id);
    await expect.poll(() => queuedRequests.total.count, { timeout: 20_000 }).toBe(1);
    expect((await open()).machine).not.toBe(machine);
    response.end();
    expect([await first, await second].map(answererOf)).toEqual([machine, machine]);
  });

  test("a session keeps its machine in an app that another app replays to", async () => {
    const { route, open, send } = await setUp(transport, { app: "b" });
    await route.machine("router", (_request, response) =>
      response.setHeader("fly-replay", "app=b").end(),
    );
    route.configure({});
    route.configure({ ...SETTINGS, replay_from: ["a"] }, "b");
    const { id, machine } = await open();
    for (const response of await Promise.all([send(id), send(id), send(id)]))
      expect([answererOf(response), response.body]).toEqual([machine, `${machine}.x~1`]);
  });
});

test("a session whose machine has stopped reaches another machine with its original ID", async () => {
  const { route, open, send } = await setUp("HTTP/1.1");
  const { id, machine } = await open();
  route.edges[0]?.apply(machineRows(machine, { state: "stopped" }));
  const response = await send(id);
  expect(response.body).toBe(`${machine}.x~1`);
  expect(answererOf(response)).not.toBe(machine);
});

test("an ID without a valid label is forwarded unchanged", async () => {
  const { send } = await setUp("HTTP/1.1");
  for (const id of ["plain", "abc.ams~1", "patina~!~1", "patina~abc.ams~"])
    expect((await send(id)).body).toBe(id);
});

test("a labelled ID does not replace the value that a routing rule has set", async () => {
  const { route, open, send } = await setUp("HTTP/1.1");
  const { id } = await open();
  route.configure({ ...SETTINGS, routes: [{ request_headers: { [HEADER]: "fixed" } }] });
  expect((await send(id)).body).toBe("fixed");
});

/**
 * Starts three machines. Each issues an ID to a request without one, and responds with the ID it
 * received.
 */
async function setUp(transport: Transport, facts: MachineFacts = {}) {
  const route = await startRoute(stack, transport);
  const held = Promise.withResolvers<ServerResponse>();
  for (const id of ["m1", "m2", "m3"]) {
    await route.machine(
      id,
      ({ headers, url }, response) => {
        if (url === "/hold") held.resolve(response);
        else response.setHeader(HEADER, headers[HEADER] ?? `${id}.x~1`).end(headers[HEADER]);
      },
      facts,
    );
  }
  route.configure(SETTINGS);
  return {
    route,
    held: held.promise,
    send: (id: string, target = "/") => route.ask(target, { headers: { [HEADER]: id } }),
    open: async () => {
      const response = await route.ask();
      return { id: response.headers.get(HEADER) ?? "", machine: answererOf(response) };
    },
  };
}
