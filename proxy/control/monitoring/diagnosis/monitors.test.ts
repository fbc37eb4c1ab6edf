import { expect, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import type { DirectMessages } from "#replica/types.ts";
import type { RecordedRequest } from "../../../data-plane/request-types.ts";
import { ClockWatch } from "./clock-watch.ts";
import { DownHosts } from "./down-hosts.ts";
import { FailingApps } from "./failing-apps.ts";
import { HungApps } from "./hung-apps.ts";
import { MissingCertificates } from "./missing-certificates.ts";

function failure(app: string | null, more: object = {}): RecordedRequest {
  const request: Partial<RecordedRequest> = {
    app,
    kind: "failed",
    status: 502,
    error: "UPSTREAM_CONNECT",
    cause: null,
    attempts: [],
  };
  return { ...request, ...more } as RecordedRequest;
}

function watchApps() {
  const host = new ConditionsFixture();
  const totals = new Map<string, { errors: number; successes: number }>();
  const apps = new FailingApps(host.log, (app) => totals.get(app) ?? { errors: 0, successes: 0 });
  return { host, totals, apps };
}

test("a thousand failing apps share one entry and one log line, with the busiest first", () => {
  const { host, totals, apps } = watchApps();
  for (let at = 0; at < 1_000; at++) apps.add(failure(`a${at}`), 0);
  totals.set("a700", { errors: 900, successes: 0 });
  for (const nowMs of [1_000, 2_000]) apps.update(nowMs);
  expect(host.messages()).toEqual([expect.stringMatching(/1000 apps: a700 .* and 997 more$/)]);
  expect(host.events).toEqual(["app-failing"]);
});

test("a failing app stays listed without traffic, and is cleared once it responds again", () => {
  const { host, totals, apps } = watchApps();
  apps.add(failure("shop"), 0);
  for (const nowMs of [1_000, 60_000]) apps.update(nowMs);
  expect([host.codes(), apps.list()]).toEqual([["app-failing"], ["shop"]]);
  totals.set("shop", { errors: 0, successes: 1 });
  apps.update(61_000);
  expect(host.codes()).toEqual([]);
});

test("an app that was closed by its rules leaves the list without another request", () => {
  const { host, apps } = watchApps();
  apps.add(failure("shop", { status: 403, error: "ACCESS_RULE_INVALID" }), 0);
  apps.update(1_000);
  expect(host.codes()).toEqual(["app-failing"]);
  apps.update(30_000);
  expect(host.codes()).toEqual([]);
});

test("neither a visitor's invalid requests nor a busy app's rare errors raise a condition", () => {
  const { host, totals, apps } = watchApps();
  apps.add(failure(null, { status: 404, error: "ROUTE_NO_APP" }), 0);
  apps.add(failure("shop", { status: 504, error: "CLIENT_DEADLINE" }), 0);
  apps.add(failure("shop", { status: 501, error: "FRAMING_CODING_UNKNOWN" }), 0);
  apps.add(failure("busy"), 0);
  totals.set("busy", { errors: 1, successes: 500 });
  apps.update(1_000);
  expect(host.codes()).toEqual([]);
});

test.each(["APP_MAINTENANCE", "APP_PAUSED"])(
  "%s is not a failure, and ends an earlier one",
  (error) => {
    const { host, totals, apps } = watchApps();
    apps.add(failure("broken"), 0);
    for (const app of ["broken", "healthy"]) {
      apps.add(failure(app, { status: 503, error }), 0);
      totals.set(app, { errors: 50, successes: 0 });
    }
    apps.update(1_000);
    expect(host.codes()).toEqual([]);
  },
);

test.each([
  ["many unanswered requests for 8 seconds", 2_000, 5, -1, true],
  ["a short pause", 1_000, 100, -1, false],
  ["a response in between", 2_000, 5, 2, false],
  ["rare unanswered requests", 600_000, 1, -1, false],
])("HungApps confirms only a lasting hang: %s", (_title, gapMs, count, responseAt, isHung) => {
  const hung = new HungApps();
  const sizes = Array.from({ length: 5 }, (_, at) => {
    const samples = at === responseAt ? [{ endpoint: 0, latencyMs: 1 }] : [];
    const unanswered = { count, machine: "m" };
    return hung.add(new Map([["shop", { samples, unanswered }]]), at * gapMs).size;
  });
  expect(sizes).toEqual([0, 0, 0, 0, Number(isHung)]);
});

test("a gateway that times out is listed even if another one has served the request", () => {
  const { host, apps } = watchApps();
  const attempt = {
    isGateway: true,
    outcome: "connect-timeout",
    machine: "gateway/n1",
    region: "nrt",
  };
  apps.add(failure("shop", { kind: "slow", attempts: [attempt] }), 0);
  expect(host.messages()).toEqual([expect.stringContaining("gateway/n1 in the region nrt")]);
});

test("a gateway is not listed because of a timeout that an app has set for its replay", () => {
  const { host, apps } = watchApps();
  const attempts = [
    { isGateway: false, outcome: "answered" },
    { isGateway: true, outcome: "connect-timeout", isReplay: true },
    { isGateway: true, outcome: "connect-timeout", isReplay: false },
  ];
  apps.add(failure("shop", { kind: "slow", attempts }), 0);
  expect(host.codes()).toEqual([]);
});

test("missing certificates are listed only by their published names, until they are added", async () => {
  const host = new ConditionsFixture();
  let chain: string | null = null;
  const missing = new MissingCertificates({
    log: host.log,
    publishersOf: (names) =>
      Promise.resolve(names.map((name) => (name.endsWith(".shop.test") ? "*.shop.test" : null))),
    findChain: () => Promise.resolve(chain),
  });
  for (const name of ["a.shop.test", "b.shop.test", "invented.test"]) missing.add(name);
  await missing.update(0);
  expect(host.messages()).toEqual(["HTTPS fails because there is no certificate for *.shop.test"]);
  chain = "PEM";
  await missing.update(1_000);
  expect(host.codes()).toEqual([]);
});

test("a host that is down becomes a warning when it has no machines, and is cleared when it returns", () => {
  const host = new ConditionsFixture();
  const hosts = new DownHosts(host.log);
  hosts.update([{ id: "w", kind: "worker", hasMachines: true }]);
  expect(host.codes()).toEqual(["host-down"]);
  hosts.update([{ id: "w", kind: "worker", hasMachines: false }]);
  expect(host.codes()).toEqual(["idle-host-down"]);
  hosts.update([]);
  expect(host.codes()).toEqual([]);
});

test("a removed host is reported as removed instead of down", () => {
  const host = new ConditionsFixture();
  const hosts = new DownHosts(host.log);
  const down = [{ id: "w", kind: "worker", hasMachines: true }] as const;
  hosts.update(down);
  hosts.update(down, new Map([["w", true]]));
  expect(host.codes()).toEqual(["removed-host-remains"]);
});

test.each([
  [180_000, "180 s behind"],
  [-180_000, "180 s ahead of"],
])("a member whose clock is off by %i ms is listed until it is corrected", (offsetMs, text) => {
  const host = new ConditionsFixture();
  const handlers = new Map<string, Parameters<DirectMessages["listen"]>[1]>();
  const clocks = { a: 0, b: offsetMs };
  const [watch] = (["a", "b"] as const).map((node) => {
    const direct: DirectMessages = {
      members: () => ["b"],
      send(target, _topic, payload) {
        handlers.get(target)?.(node, payload);
        return true;
      },
      listen(_topic, handler) {
        handlers.set(node, handler);
        return () => undefined;
      },
    };
    return new ClockWatch({ node, direct, log: host.log, wallMs: () => clocks[node] });
  });
  watch?.probe();
  expect(host.messages()).toEqual([expect.stringContaining(`${text} the clock of b`)]);
  clocks.b = 2_000;
  watch?.probe();
  expect(host.codes()).toEqual([]);
});

test.each([
  [[0, 0], false],
  [[-86_400_000, 0], true],
])(
  "with members whose clocks are off by %j ms, isDisputed returns %s",
  async (offsetsMs, isDisputed) => {
    let receive: Parameters<DirectMessages["listen"]>[1] | undefined;
    const direct: DirectMessages = {
      members: () => ["0", "1"],
      send(node, _topic, payload) {
        const request = JSON.parse(Buffer.from(payload).toString()) as object;
        const response = { ...request, node, wallMs: offsetsMs[Number(node)] };
        receive?.(node, Buffer.from(JSON.stringify(response)));
        return true;
      },
      listen(_topic, handler) {
        receive = handler;
        return () => undefined;
      },
    };
    const watch = new ClockWatch({
      node: "a",
      direct,
      log: new ConditionsFixture().log,
      wallMs: () => 0,
    });
    expect(await watch.isDisputed()).toBe(isDisputed);
  },
);
