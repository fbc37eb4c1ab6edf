/** Tests how a hostname's status follows its DNS records, and that slow DNS delays no other hostname. */
import { expect, test } from "vitest";
import { DAY, failure, Fleet, HOUR, MINUTE } from "./fleet-fixture.ts";

const SHOP = "shop.test";
const ELSEWHERE = { code: "elsewhere", message: "it points at 198.51.100.1" };
const LOOKUP = { code: "lookup", message: "no response" };

function fleetWithCertificate(): Fleet {
  const fleet = new Fleet({ edges: 3 });
  fleet.set(SHOP, "isManaged", true);
  fleet.run(MINUTE);
  fleet.tickMs = MINUTE;
  fleet.writes.length = 0;
  return fleet;
}

function problemsOf(fleet: Fleet): unknown {
  return fleet.factsOf(SHOP).status?.problems ?? [];
}

test("a hostname that moves away and back keeps its certificate, with one write for each move", () => {
  const fleet = fleetWithCertificate();
  fleet.run(DAY);
  fleet.findingsOf = () => [ELSEWHERE];
  fleet.run(7 * HOUR);
  expect(fleet.factsOf(SHOP).status).toMatchObject({ state: "active", problems: [ELSEWHERE] });
  for (const edge of fleet.edges) fleet.start(edge);
  fleet.run(DAY);
  fleet.findingsOf = () => null;
  fleet.run(15 * MINUTE);
  expect(problemsOf(fleet)).toEqual([]);
  expect(fleet.writes.map(({ field }) => field)).toEqual(["status", "status"]);
});

test("a failed inspection is reported only if the next one fails too", () => {
  const fleet = fleetWithCertificate();
  let failures = 1;
  fleet.findingsOf = () => ((failures -= 1) >= 0 ? [LOOKUP] : null);
  fleet.run(DAY);
  expect(fleet.writes).toEqual([]);
  failures = Infinity;
  fleet.run(7 * HOUR);
  expect(problemsOf(fleet)).toEqual([LOOKUP]);
});

test("a hostname that is published again is inspected immediately", () => {
  const fleet = fleetWithCertificate();
  fleet.findingsOf = () => [ELSEWHERE];
  for (const isManaged of [false, true, false, true]) {
    fleet.set(SHOP, "isManaged", isManaged);
    fleet.run(4 * MINUTE);
    expect(problemsOf(fleet)).toEqual(isManaged ? [ELSEWHERE] : []);
  }
});

test("addresses that change all the time cause one write per hour, and do not hide another problem", () => {
  const fleet = new Fleet({ edges: 1 });
  fleet.findingsOf = () => [{ code: "elsewhere", message: `it points at ${fleet.nowMs}` }];
  fleet.set(SHOP, "isManaged", true);
  fleet.run(4.5 * HOUR);
  expect(fleet.writes).toHaveLength(3 + 4);
  const caa = { code: "caa", message: "the CA is excluded" };
  fleet.findingsOf = () => [caa];
  fleet.run(MINUTE);
  expect(problemsOf(fleet)).toEqual([caa]);
});

test("a corrected hostname loses its problems while its app has no budget", () => {
  const fleet = new Fleet({ edges: 1 });
  fleet.appOf = () => "saas";
  fleet.findingsOf = (hostname) => (hostname === SHOP ? [ELSEWHERE] : null);
  for (let at = 0; at < 200; at += 1) fleet.set(`${at}.test`, "isManaged", true);
  fleet.set(SHOP, "isManaged", true);
  fleet.run(2 * MINUTE);
  fleet.findingsOf = () => null;
  fleet.run(MINUTE);
  expect([fleet.factsOf(SHOP).status?.state, problemsOf(fleet)]).toEqual(["rate-limited", []]);
});

test.each([
  [300, 0],
  [300, 20_000],
  [1_000, 3_000],
  [5_000, 5 * MINUTE],
])(
  "%i names without DNS, added %i ms earlier, at most double the time of their app's next name",
  (count, earlierMs) => {
    const timeWith = (silent: number): number => {
      const fleet = new Fleet({ edges: 1 });
      fleet.tickMs = 250;
      fleet.durationMs = () => 2_000;
      fleet.appOf = () => "saas";
      fleet.findingsOf = (hostname) => (hostname === SHOP ? null : [LOOKUP]);
      fleet.dnsMs = (hostname) => (hostname === SHOP ? 50 : 12_000);
      for (let at = 0; at < silent; at += 1) fleet.set(`${at}.test`, "isManaged", true);
      fleet.run(earlierMs + 300);
      fleet.set(SHOP, "isManaged", true);
      const startMs = fleet.nowMs;
      while (fleet.factsOf(SHOP).certificate === null && fleet.nowMs < startMs + MINUTE)
        fleet.run(250);
      return fleet.nowMs - startMs;
    };
    expect(timeWith(count)).toBeLessThanOrEqual(2 * timeWith(0));
  },
);

test("300 names without DNS are all checked again, at no more than two checks per second", () => {
  const fleet = new Fleet({ edges: 1 });
  const checked: string[] = [];
  fleet.appOf = () => "saas";
  fleet.findingsOf = () => [LOOKUP];
  fleet.dnsMs = (hostname) => {
    checked.push(hostname);
    return 4_000;
  };
  for (let at = 0; at < 300; at += 1) fleet.set(`${at}.test`, "isManaged", true);
  fleet.run(MINUTE);
  checked.length = 0;
  fleet.run(5 * MINUTE);
  expect(new Set(checked).size).toBe(300);
  expect(checked.length).toBeLessThanOrEqual(2 * 5 * 60);
});

test("without the DNS check, orders for names without DNS leave their app's slots to its next name", () => {
  const fleet = new Fleet({ edges: 1 });
  fleet.appOf = () => "saas";
  fleet.dnsMs = (hostname) => (hostname === SHOP ? 50 : 12_000);
  fleet.durationMs = ({ hostname }) => (hostname === SHOP ? 2_000 : 30_000);
  fleet.respond = (order) => (order.hostname === SHOP ? { kind: "issued" } : failure(order));
  fleet.recordsOf = ({ hostname }) => {
    const address = hostname === SHOP ? "192.0.2.1" : null;
    return { fingerprint: address, caa: null, unverified: address ?? "", isLocal: false };
  };
  for (let at = 0; at < 300; at += 1) fleet.set(`${at}.test`, "isManaged", true);
  fleet.run(MINUTE);
  fleet.set(SHOP, "isManaged", true);
  fleet.run(6_000);
  expect(fleet.factsOf(SHOP).status?.state).toBe("active");
});

test("unresponsive names of many apps occupy fewer than 900 of a resolver's clients", () => {
  const fleet = new Fleet({ edges: 1 });
  const startsMs: number[] = [];
  fleet.tickMs = 250;
  fleet.appOf = (hostname) => hostname.split(".")[1] ?? "";
  fleet.findingsOf = () => [LOOKUP];
  fleet.dnsMs = () => {
    startsMs.push(fleet.nowMs, fleet.nowMs + 2_000);
    return 4_000;
  };
  let clientsMax = 0;
  for (let second = 0; second < 60; second += 1) {
    for (let at = 0; at < 100; at += 1) fleet.set(`${second}.app-${at}.test`, "isManaged", true);
    fleet.run(1_000);
    const open = startsMs.filter((atMs) => atMs <= fleet.nowMs && fleet.nowMs < atMs + 10_000);
    clientsMax = Math.max(clientsMax, open.length);
  }
  expect(clientsMax).toBeGreaterThan(300);
  expect(clientsMax).toBeLessThan(900);
});
