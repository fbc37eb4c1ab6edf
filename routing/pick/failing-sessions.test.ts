import { expect, test } from "vitest";
import { TestApp } from "./traffic-fixture.ts";

const SESSION = { session: "m0", endpoint: 1 };
const failsOnFirst = (id: string) => (id === "m0" ? "failure" : 20);

test.each([
  ["a page that has worked", () => ({})],
  ["a page that has never worked", () => ({ endpoint: 2 })],
  ["a new ID each time", (second: number) => ({ variant: 100 + second })],
])(
  "a session that fails on %s leaves after 10 seconds, although its machine serves a monitor",
  (_, pageAt) => {
    const app = startApp();
    const shares = Array.from({ length: 13 }, (__, second) => {
      app.run(0.5, () => 20, 4);
      return app.run(0.5, failsOnFirst, 2, { ...SESSION, ...pageAt(second) });
    });
    expect(shares.join("")).toBe("1111111111100");
  },
);

test.each([
  ["one IPv4 address", () => "192.0.2.7"],
  ["one IPv6 network", (second: number) => `2001:db8::${second}`],
])("a session from %s that fails on many pages moves no quiet session", (_, addressAt) => {
  const app = startApp();
  for (let second = 0; second < 60; second += 1) {
    const page = { endpoint: second % 7, visitorAddress: addressAt(second) };
    app.run(1, failsOnFirst, 2, { ...SESSION, ...page });
  }
  expect([app.start(SESSION).id, app.ejections]).toEqual(["m0", []]);
});

test("a machine on which the sessions of five clients fail is ejected", () => {
  const app = startApp();
  for (let second = 0; second < 15; second += 1)
    app.run(1, failsOnFirst, 2, { ...SESSION, visitorAddress: `192.0.2.${second}` });
  expect(app.ejections).toMatchObject([{ id: "m0", cause: "consecutive-failures" }]);
});

test("sessions stay on their machines while all machines fail", () => {
  const app = startApp();
  for (let second = 0; second < 60; second += 1) {
    const request = { ...SESSION, visitorAddress: `192.0.2.${second % 8}` };
    expect(app.run(0.5, () => "failure", 2, request)).toBe(1);
    expect(app.run(0.5, () => "failure", 2, { ...request, session: "m1" })).toBe(0);
  }
});

test("a session that polls a broken page stays on a machine that serves its other pages", () => {
  const app = startApp();
  for (let round = 0; round < 10; round += 1) {
    expect(app.run(8, () => "failure", 2, { ...SESSION, endpoint: 2 })).toBe(1);
    app.run(1, () => 20, 1, SESSION);
  }
});

function startApp(): TestApp {
  const app = new TestApp(2);
  for (const session of ["m0", "m1"]) app.run(1, () => 20, 2, { ...SESSION, session });
  return app;
}
