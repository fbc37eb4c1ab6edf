import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { machineRows, rowsEvent } from "../rows-fixture.ts";
import { TestApp } from "./traffic-fixture.ts";

const FAILS = "failure";
/** An endpoint that shares its latency entry with the endpoint 0. */
const BROKEN = 64;

test.each([
  [2, 5],
  [2, 200],
  [10, 50],
])(
  "an always-failing machine out of %i gets at most 2 percent of %i requests/s after 10 s",
  (machines, rate) => {
    const app = new TestApp(machines);
    const fails = (id: string) => (id === "m0" ? FAILS : 1);
    app.run(10, fails, rate);
    for (let round = 0; round < 10; round += 1)
      expect(app.run(10, fails, rate)).toBeLessThanOrEqual(0.02);
  },
);

test("the ejection time doubles up to the maximum, and resets after a long healthy period", () => {
  const app = new TestApp(2, { ejectionMaxMs: 40_000 });
  app.run(100, (id) => (id === "m0" ? FAILS : 1));
  app.run(60, () => 1);
  app.run(2, (id) => (id === "m0" ? FAILS : 1));
  expect(app.ejections.map(({ ejectedMs }) => ejectedMs / 1_000)).toEqual([10, 20, 40, 40, 10]);
});

test("a recovered machine regains its share of traffic gradually during slow start", () => {
  const app = new TestApp(2);
  app.run(0.1, (id) => (id === "m0" ? FAILS : 1));
  expect(app.avoided()).toEqual(["ejected", ""]);
  expect(app.run(9.9, () => 1)).toBe(0);
  expect(app.run(4, () => 1)).toBeCloseTo(0.1, 1);
  expect(app.avoided()).toEqual(["slowStart", ""]);
  expect(app.run(6, () => 1)).toBeCloseTo(0.35, 1);
  expect(app.run(4, () => 1)).toBeCloseTo(0.5, 1);
});

test("a machine that fails every second request is ejected, unless the other machines fail equally often", () => {
  const [one, all] = [new TestApp(3), new TestApp(3)];
  const share = one.run(180, (id, count) => (id === "m0" && count % 2 === 0 ? FAILS : 1), 50);
  expect(share).toBeLessThan(0.02);
  all.run(45, (_, count) => (count % 2 === 0 ? FAILS : 1));
  expect(one.ejections[0]).toMatchObject({ id: "m0", cause: "failure-share" });
  expect(all.ejections).toEqual([]);
});

test.each(["failure", "unavailable", "abandoned"] as const)(
  "a serving machine whose requests all start to end as %s is ejected, and its sessions move",
  (result) => {
    const app = new TestApp(3);
    app.run(5, () => 20);
    for (let second = 0; second < 60 && app.ejections.length === 0; second += 1)
      app.run(1, (id) => (id === "m0" ? result : 20));
    expect(app.ejections).toMatchObject([{ id: "m0", cause: "consecutive-failures" }]);
    expect(app.start({ session: "m0" }).id).not.toBe("m0");
  },
);

test("abandoned long polls are no evidence against their machine", () => {
  const app = new TestApp(2);
  app.run(5, () => 25_000);
  expect(app.run(20, (id) => (id === "m0" ? "abandoned" : 25_000))).toBe(0.5);
});

test("a session that provokes errors cannot eject a machine that serves other requests", () => {
  const app = new TestApp(2);
  for (let round = 0; round < 10; round += 1) {
    expect(app.run(1, () => 20, 2)).toBe(0.5);
    app.run(5, () => FAILS, 100, { session: "m0" });
  }
  expect(app.ejections).toEqual([]);
});

test.each([5, 7, 400])("a burst of %i errors does not eject a region's only machine", (count) => {
  const app = new TestApp(1);
  app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
  app.run(5, () => 20);
  app.run(count / 128, () => FAILS, 128);
  app.run(1, () => 20);
  expect([app.run(1, () => 20), app.ejections]).toEqual([1, []]);
});

test("a region whose machines all fail loses its requests to the next one", () => {
  const app = new TestApp(4);
  app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
  app.run(5, () => 20);
  app.run(10, (id) => (id === "far" ? 20 : FAILS));
  expect(app.countById.get("far")).toBeGreaterThan(1_900);
});

test.each([
  { machines: 2, periodMs: 2_000, broken: BROKEN, order: [true, false] },
  { machines: 2, periodMs: 60_000, broken: BROKEN, order: [false, true] },
  { machines: 3, periodMs: 2_000, broken: BROKEN, order: [true, false, false] },
  { machines: 2, periodMs: 2_000, broken: 0, order: [true, false] },
  { machines: 3, periodMs: 100, broken: 0, order: [true, true, false] },
])(
  "a monitor that requests working and broken pages in turn ejects nothing: %j",
  ({ machines, periodMs, broken, order }) => {
    const app = new TestApp(machines);
    app.run(1, () => 20);
    for (let round = 0; round < 300; round += 1) {
      app.nowMs += periodMs;
      for (const isWorking of order)
        app.run(0.005, () => (isWorking ? 20 : FAILS), 200, { endpoint: isWorking ? 0 : broken });
    }
    expect(app.ejections).toEqual([]);
  },
);

test("a page that is broken on all machines does not eject the near one, although the far one serves others", () => {
  const app = new TestApp(1);
  app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
  app.run(5, () => 20, 2);
  for (let round = 0; round < 20; round += 1) {
    app.run(3, () => FAILS, 2, { endpoint: BROKEN });
    app.run(0.01, () => 20);
  }
  expect(app.ejections).toEqual([]);
});

test("a visitor who reloads one broken ID of a working path ejects nothing", () => {
  const app = new TestApp(2);
  const prng = createPrng(1);
  app.run(1, () => 20);
  for (let request = 0; request < 300; request += 1) {
    if (prng.next() < 0.2) app.run(1 / 6, () => 20, 6);
    else app.run(1 / 6, () => FAILS, 6, { variant: 13 });
  }
  expect(app.ejections).toEqual([]);
});

test("no machine is ejected when all have occasional long polls and errors", () => {
  const app = new TestApp(4);
  const prng = createPrng(1);
  app.run(200, () => {
    if (prng.next() < 0.03) return FAILS;
    return prng.next() < 0.1 ? 30_000 : 20;
  });
  expect(app.ejections).toEqual([]);
});

test.each([1, 3, 10])("when all %i machines fail, none is ejected", (machines) => {
  const app = new TestApp(machines);
  app.run(3, () => FAILS);
  app.run(3, () => 1);
  app.run(60, () => FAILS);
  app.run(3, () => 1);
  expect(app.ejections).toEqual([]);
});

test.each([
  [3, 1],
  [10, 5],
])("when all but one of %i machines fail, at most %i are ejected at a time", (machines, most) => {
  const app = new TestApp(machines);
  const counts = Array.from({ length: 60 }, () => {
    app.run(1, (id) => (id === "m0" ? 1 : FAILS));
    return app.avoided().filter((reason) => reason === "ejected").length;
  });
  expect(Math.max(...counts)).toBe(most);
});

test("restarting a machine ends its ejection, but republishing unchanged rows does not", () => {
  const app = new TestApp(2);
  app.run(1, (id) => (id === "m0" ? FAILS : 1));
  app.table.apply(rowsEvent(machineRows("m0")));
  expect(app.avoided()).toEqual(["ejected", ""]);
  app.table.apply(rowsEvent(machineRows("m0", { state: "stopped" })));
  app.table.apply(rowsEvent(machineRows("m0")));
  expect(app.avoided()).toEqual(["", ""]);
});

test("a request waits for a healthy machine that is at its concurrency limit instead of using an ejected machine", () => {
  const app = new TestApp(2);
  const { table } = app;
  app.run(1, (id) => (id === "m0" ? FAILS : 1));
  table.apply(rowsEvent(machineRows("m1", { hard: 1 })));
  table.started(table.pick("a.test", [], 2_000).candidate!);
  expect(table.pick("a.test", [], 2_000).reason).toBe("allFull");
});
