/** Tests that one app's hostnames use up neither the account's orders nor an edge's slots. */
import { APP_LIMIT_REASON } from "./core/app-budgets.ts";
import { expect, test } from "vitest";
import { DAY, failure, Fleet, HOUR, MINUTE } from "./fleet-fixture.ts";

const BANK = "www.bank.test";

/** Returns a fleet in which the second label of a hostname is its app. */
function fleetOf(edges: number): Fleet {
  const fleet = new Fleet({ edges });
  fleet.appOf = (hostname) => hostname.split(".")[1] ?? "";
  return fleet;
}

function publish(fleet: Fleet, count: number, app = "shop", prefix = "n"): string[] {
  const hostnames = Array.from({ length: count }, (_, at) => `${prefix}${at}.${app}.test`);
  for (const hostname of hostnames) fleet.set(hostname, "isManaged", true);
  return hostnames;
}

function bankStateAfter(fleet: Fleet, forMs: number): string | undefined {
  fleet.set(BANK, "isManaged", true);
  fleet.run(forMs);
  return fleet.factsOf(BANK).status?.state;
}

test.each([1, 7, 40])(
  "with %i edges, an app places 100 orders and does not delay another",
  (edges) => {
    const fleet = fleetOf(edges);
    const hostnames = publish(fleet, 300);
    fleet.run(100_000);
    const states = Object.groupBy(hostnames, (one) => fleet.factsOf(one).status?.state ?? "");
    expect([states["active"]?.length, states["rate-limited"]?.length]).toEqual([100, 200]);
    expect(fleet.factsOf(states["rate-limited"]?.[0] ?? "").status?.reason).toContain(
      APP_LIMIT_REASON,
    );
    expect(bankStateAfter(fleet, 12_000)).toBe("active");
  },
);

test("an app's delayed hostnames are ordered as its budget refills, with one status write each", () => {
  const fleet = fleetOf(3);
  publish(fleet, 140);
  fleet.run(2 * MINUTE);
  fleet.tickMs = 10_000;
  fleet.run(36 * MINUTE);
  expect(fleet.orders.length).toBeGreaterThanOrEqual(119);
  expect(fleet.orders.length).toBeLessThanOrEqual(121);
  fleet.run(HOUR);
  expect([fleet.orders.length, fleet.writes.length]).toEqual([140, 3 * 140]);
});

test("failing orders and republished hostnames count towards the app's budget", () => {
  const fleet = fleetOf(3);
  fleet.respond = failure;
  for (let round = 0; round < 5; round += 1) {
    const hostnames = publish(fleet, 60);
    fleet.run(MINUTE);
    for (const hostname of hostnames) fleet.set(hostname, "isManaged", false);
    fleet.run(10_000);
  }
  expect(fleet.orders.length).toBeGreaterThanOrEqual(100);
  expect(fleet.orders.length).toBeLessThanOrEqual(104);
});

test.each(["none", "resumable"] as const)(
  "attempts during an outage that leave the order %s use no additional budget",
  (state) => {
    const fleet = fleetOf(1);
    fleet.respond = (order) =>
      failure(order, { scope: "hostname-at-ca", isOutage: true, order: state });
    const hostnames = publish(fleet, 100);
    fleet.run(20 * MINUTE);
    fleet.respond = () => ({ kind: "issued" });
    fleet.run(7 * MINUTE);
    expect(hostnames.filter((one) => fleet.factsOf(one).certificate === null)).toEqual([]);
  },
);

test("an app without budget still renews its certificates", () => {
  const fleet = fleetOf(1);
  const [renewed = ""] = publish(fleet, 1, "shop", "old");
  fleet.run(MINUTE);
  publish(fleet, 200);
  fleet.run(2 * MINUTE);
  fleet.set(renewed, "renewalRequestedAtMs", fleet.nowMs);
  fleet.run(5_000);
  expect(fleet.orders.filter(({ hostname }) => hostname === renewed)).toHaveLength(2);
});

test("if the keeper does not respond, each edge allows only its fraction of the budget", () => {
  const fleet = fleetOf(5);
  fleet.grantsOrders = false;
  publish(fleet, 400);
  fleet.run(100_000);
  // The keeper can use the complete budget, and each of the other four edges a fifth.
  expect(fleet.orders.length).toBeGreaterThanOrEqual(80);
  expect(fleet.orders.length).toBeLessThanOrEqual(180);
  expect(bankStateAfter(fleet, 15_000)).toBe("active");
});

test("three apps whose orders hang leave a slot for another app", () => {
  const fleet = fleetOf(1);
  fleet.durationMs = ({ hostname }) => (hostname === BANK ? 1_000 : DAY);
  for (const app of ["a", "b", "c"]) publish(fleet, 50, app);
  fleet.run(MINUTE);
  expect(bankStateAfter(fleet, 5_000)).toBe("active");
});

test("thousands of hostnames with slow DNS do not delay another app's DNS check", () => {
  const fleet = fleetOf(1);
  fleet.pointsHere = (hostname) => hostname === BANK;
  fleet.dnsMs = (hostname) => (hostname === BANK ? 50 : 4_000);
  publish(fleet, 3_000);
  fleet.run(5_000);
  expect(bankStateAfter(fleet, 10_000)).toBe("active");
});

test("the schedule counts failing hostnames by the origin of their failure", () => {
  const fleet = fleetOf(1);
  fleet.respond = (order) => {
    if (order.hostname.endsWith(".shop.test")) return { kind: "issued" };
    const isOutage = order.hostname.endsWith(".outage.test");
    return failure(order, { scope: "hostname-at-ca", isOutage });
  };
  const counts = () => fleet.edges[0]?.process?.schedule.countFailing();
  publish(fleet, 103);
  publish(fleet, 2, "broken");
  publish(fleet, 1, "outage");
  fleet.run(100_000);
  expect(counts()).toEqual({ platform: 1, hostname: 2, app_limit: 3 });
  fleet.respond = () => ({ kind: "issued" });
  fleet.run(10 * MINUTE);
  expect(counts()).toEqual({ platform: 0, hostname: 0, app_limit: 0 });
});

test.each(["renewed", "published"])(
  "a failing hostname that is %s again every 20 seconds leaves the budget to its app's others",
  (action) => {
    const fleet = fleetOf(3);
    const [failing = ""] = publish(fleet, 1, "shop", "failing");
    fleet.respond = (order) => (order.hostname === failing ? failure(order) : { kind: "issued" });
    for (let round = 0; round < 90; round += 1) {
      fleet.run(15_000);
      if (action === "renewed") fleet.set(failing, "renewalRequestedAtMs", fleet.nowMs);
      else fleet.set(failing, "isManaged", false);
      fleet.run(5_000);
      fleet.set(failing, "isManaged", true);
    }
    // The backoff alone would place four orders in this time.
    expect(fleet.orders.length).toBeGreaterThanOrEqual(5);
    expect(fleet.orders.length).toBeLessThanOrEqual(8);
    const others = publish(fleet, 90);
    fleet.run(2 * MINUTE);
    expect(others.filter((one) => fleet.factsOf(one).certificate === null)).toEqual([]);
    fleet.respond = () => ({ kind: "issued" });
    fleet.run(HOUR);
    expect(fleet.factsOf(failing).status?.state).toBe("active");
  },
);
