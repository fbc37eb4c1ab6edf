/** Tests the view that adds machines to a data plane's prediction of a request. */
import { afterEach, expect, test } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { settingText } from "./setting-text.ts";
import { viewRoute } from "./table-views.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("an explanation applies listeners, and names a rule's changes without their values", async () => {
  const rule = {
    listeners: { port: 8080, address: "192.0.2.1" },
    add_request_headers: { "x-key": "hunter2" },
    to: [{ weight: 3 }, { respond: { status: 500 } }],
  };
  const explain = await explainerOf(...machineRows("m1"), settingsRow({ routes: [rule] }));
  expect(await explain("a.test:8080")).toMatchObject({
    filters: [
      { effect: "changes the request headers x-key" },
      { effect: "responds to 25% with 500" },
    ],
    destinations: [{ app: "a", share: 0.75 }],
  });
  expect((await explain("a.test")).rule).toBeNull();
  expect(settingText("routes", [rule], 1_000)).not.toContain("hunter2");
});

test("a URL is explained with its rule and its machines in the order in which they are tried", async () => {
  const routes = [{ match: [{ path: "/old" }], respond: { status: 410 } }];
  const machines = [...machineRows("m1", { region: "syd" }), ...machineRows("m2")];
  const explain = await explainerOf(...machines, settingsRow({ routes }));
  expect(await explain("A.test:8080/x")).toMatchObject({
    app: "a",
    total: 2,
    machines: [{ id: "m2" }, { id: "m1" }],
  });
  expect(await explain("a.test/old")).toMatchObject({
    rule: { index: 0 },
    response: { status: 410 },
    machines: [],
  });
  expect(await explain("other.test")).toMatchObject({ app: null, destinations: [] });
});

async function explainerOf(...rows: RowChange[]) {
  const edge = await TestEdge.start(stack);
  edge.apply([hostnameRow(), ...rows]);
  return async (url: string) => {
    const plan = await edge.explain(url, { localAddress: "192.0.2.1" });
    return viewRoute(
      { table: edge.table, defaults: {}, nowMs: 0 },
      { kind: "routeDecision", plan },
    );
  };
}
