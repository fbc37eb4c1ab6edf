import { expect, test } from "vitest";
import { TestApp } from "./traffic-fixture.ts";

test("only the requests that test a slow machine are marked, with the usual latency as their limit", () => {
  const app = startSlowApp();
  const picks = send(app, 600, () => false, 500);
  const retests = picks.filter(({ hedgeAfterMs }) => hedgeAfterMs >= 0);
  expect(retests.length).toBeGreaterThan(3);
  expect(picks.filter(({ id }) => id === "m0")).toEqual(retests);
  for (const { hedgeAfterMs } of retests) {
    expect(hedgeAfterMs).toBeGreaterThan(20);
    expect(hedgeAfterMs).toBeLessThan(250);
  }
});

test("retests use the rare requests that can be hedged", () => {
  const app = startSlowApp();
  const picks = send(app, 600, (index) => index % 20 !== 0, 500);
  const retests = picks.filter(({ id }) => id === "m0");
  expect(retests.length).toBeGreaterThan(3);
  expect(retests.filter(({ defersRetest }) => defersRetest)).toEqual([]);
});

test("a recovered machine regains its share of an app that has only POST requests", () => {
  const app = startSlowApp();
  send(app, 300, () => true, 20);
  expect(app.run(5, () => 20, 10, { defersRetest: true })).toBeCloseTo(0.5, 1);
});

function startSlowApp(): TestApp {
  const app = new TestApp(2);
  app.run(5, () => 20);
  app.run(5, (id) => (id === "m0" ? 500 : 20));
  return app;
}

/** Sends ten requests per second. The machine `m0` responds after `latencyMs`. */
function send(app: TestApp, count: number, defers: (index: number) => boolean, latencyMs: number) {
  return Array.from({ length: count }, (_, index) => {
    app.nowMs += 100;
    const defersRetest = defers(index);
    const { id, end, hedgeAfterMs } = app.start({ defersRetest });
    end(id === "m0" ? latencyMs : 20);
    return { id, hedgeAfterMs, defersRetest };
  });
}
