/** Tests sticky sessions in an app that also has a traffic split. */
import { afterEach, describe, expect, test, vi } from "vitest";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { rowOf } from "#routing/rows-fixture.ts";
import { answererOf } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const canaryAt = (weight: number) => [{ version: "v2", weight }, { weight: 100 - weight }];

describe.each(["HTTP/1.1", "two regions"] as const)("over %s", (transport) => {
  test.each([
    ["the split", (to: object) => ({ split: { to } })],
    ["a rule's split", (to: object) => ({ routes: [{ to }] })],
  ])(
    "%s assigns new sessions, and moves one only when its share is 0",
    async (_which, settingsOf) => {
      const { route, newSession } = await setUp(transport);
      const configure = (to: object) =>
        route.configure({ sticky_cookie: "s", excluded_regions: ["fra"], ...settingsOf(to) });
      configure(canaryAt(30));
      const [onCanary, onStable] = [newSession(), newSession()];
      expect(await onCanary(0.1, 0.9, 0.1)).toBe("v2 v2 v2");
      expect(await onStable(0.9, 0.1, 0.9)).toBe("v1 v1 v1");
      configure([{ version: "v2" }, { version: "v1" }]);
      expect([await onCanary(0.9), await onStable(0.1)]).toEqual(["v2", "v1"]);
      configure([{ version: "v2", weight: 0 }, { version: "v3" }, {}]);
      expect(await onCanary(0.9, 0.1)).toBe("v1 v1");
      configure(canaryAt(100));
      expect(await onStable(0.9)).toBe("v2");
    },
  );
});

test("a session with a sticky header stays on one side of a split", async () => {
  const { route, newSession } = await setUp("HTTP/1.1");
  route.configure({ sticky_header: "X-User", split: { to: canaryAt(50) } });
  const seen = new Set<string>();
  for (let user = 0; user < 8; user += 1)
    seen.add(await newSession({ "x-user": `${user}` })(0.1, 0.9));
  expect([...seen].toSorted()).toEqual(["v1 v1", "v2 v2"]);
});

test("a session with a sticky cookie stays on one side of a split between apps", async () => {
  const { route, newSession } = await setUp("HTTP/1.1");
  await route.machine("b1", (_request, response) => response.end(), { app: "b" });
  route.configure({ sticky_cookie: "s", split: { to: [{ app: "b" }, { version: "v1" }] } });
  route.configure({ route_from: ["a"] }, "b");
  expect(["b1 b1", "v1 v1"]).toContain(await newSession()(0.1, 0.9));
});

/** Starts the machines `v1` and `v2`, whose versions are their IDs. */
async function setUp(transport: Transport) {
  const route = await startRoute(stack, transport);
  for (const id of ["v1", "v2"]) {
    await route.machine(id, (_request, response) => response.end());
    const key = [id, VERSION_ROW.service, VERSION_ROW.name];
    route.edges.at(-1)?.apply([rowOf("checks", key, { status: id })]);
  }
  /** Returns a client that keeps its cookie, and sends a request for each random number of the split. */
  const newSession = (headers: Record<string, string> = {}) => {
    return async (...randoms: number[]): Promise<string> => {
      const answerers: string[] = [];
      for (const random of randoms) {
        vi.spyOn(Math, "random").mockReturnValue(random);
        const response = await route.ask("/", { headers });
        const cookie = response.headers.get("set-cookie")?.split(";")[0];
        if (cookie !== undefined) headers["cookie"] = cookie;
        answerers.push(answererOf(response));
      }
      return answerers.join(" ");
    };
  };
  return { route, newSession };
}
