import { expect, test } from "vitest";
import { machineRows, rowsEvent } from "../rows-fixture.ts";
import { TestApp } from "./traffic-fixture.ts";

test.each([1, 3])(
  "a page that fails only on the %i near machines moves to the far one, although they serve a health check",
  (machines) => {
    const app = startApp(machines);
    const failuresBySecond: number[] = [];
    for (let second = 0; second < 40; second += 1) {
      let failures = 0;
      const respond = (id: string) => (id === "far" ? 20 : ((failures += 1), "failure" as const));
      app.run(1, respond, 4, { endpoint: 1 });
      if (second % 2 === 0) app.run(0.005, () => 20);
      failuresBySecond.push(failures);
    }
    const failureRate = (fromSecond: number): number =>
      failuresBySecond.slice(fromSecond).reduce((sum, one) => sum + one) / (4 * (40 - fromSecond));
    expect(failureRate(0)).toBeLessThan(0.2);
    // Once the page has moved, only the retests of the near machines fail.
    expect(failureRate(10)).toBeLessThan(0.07);
  },
);

test.each([1, 2, 1_000])(
  "a visitor who requests %i pages that fail on all machines does not move the others",
  (pages) => {
    const app = startApp(1);
    let nearShares = 0;
    for (let round = 0; round < 100; round += 1) {
      for (let one = 0; one < 3; one += 1)
        app.run(0.25, () => "failure", 4, { endpoint: 1 + ((round * 3 + one) % pages) });
      nearShares += app.run(0.25, () => 20, 4);
    }
    expect(nearShares / 100).toBeGreaterThan(0.9);
  },
);

test.each(["unavailable", "failure"] as const)(
  "a visitor who reloads one ID of a working path, which ends as %s, does not move the others",
  (result) => {
    const app = startApp(1);
    const inFlight = Array.from({ length: 4 }, () => app.start());
    let moved = 0;
    for (let round = 0; round < 200; round += 1) {
      app.run(0.2, () => result, 10, { variant: 13 });
      const page = app.start({ variant: 100 + round });
      moved += Number(page.id === "far");
      inFlight.push(page);
      inFlight.shift()?.end(20);
    }
    expect(moved).toBeLessThan(5);
  },
);

test("a machine that fails the app's only URL, which has an ID, is ejected", () => {
  const app = new TestApp(2);
  app.run(5, () => 20, 20, { variant: 13 });
  app.run(5, (id) => (id === "m0" ? "failure" : 20), 20, { variant: 13 });
  expect(app.ejections).toMatchObject([{ id: "m0" }]);
});

function startApp(machines: number): TestApp {
  const app = new TestApp(machines);
  app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
  app.run(5, () => 20, 4);
  return app;
}
