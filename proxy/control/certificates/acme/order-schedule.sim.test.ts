import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { DAY, failure, Fleet, HOUR, MINUTE } from "./fleet-fixture.ts";
import { Rendezvous } from "./core/rendezvous.ts";

const SHOP = "shop.test";

function publish(fleet: Fleet, count: number, domain = "test"): string[] {
  const hostnames = Array.from({ length: count }, (_, at) => `site-${at}.${domain}`);
  for (const hostname of hostnames) fleet.set(hostname, "isManaged", true);
  return hostnames;
}

function statesOf(fleet: Fleet, hostnames: readonly string[]): unknown[] {
  return [...new Set(hostnames.map((hostname) => fleet.factsOf(hostname).status?.state))];
}

function fleetWithShop(options: ConstructorParameters<typeof Fleet>[0] = {}): Fleet {
  const fleet = new Fleet(options);
  fleet.set(SHOP, "isManaged", true);
  return fleet;
}

test("without faults, each hostname is ordered once, and the edges share the work", () => {
  const fleet = new Fleet({ edges: 10 });
  const hostnames = publish(fleet, 200);
  fleet.run(MINUTE);
  expect(statesOf(fleet, hostnames)).toEqual(["active"]);
  fleet.run(10 * MINUTE);
  expect(fleet.orders.map(({ hostname }) => hostname).toSorted()).toEqual(hostnames.toSorted());
  const shares = [...Map.groupBy(fleet.orders, ({ edge }) => edge).values()].map(
    ({ length }) => length,
  );
  expect(shares).toHaveLength(10);
  expect(Math.max(...shares)).toBeLessThan(40);
  // The writes are the status "ordering", the certificate and the status "active".
  expect(fleet.writes).toHaveLength(3 * hostnames.length);
});

test("removing an edge moves only its hostnames, each to its second candidate", () => {
  const edges = ["a", "b", "c", "d", "e"];
  const [before, after] = [new Rendezvous(edges), new Rendezvous(edges.slice(1).toReversed())];
  for (let at = 0; at < 200; at += 1) {
    const kept = before.candidatesFor(`${at}.test`).filter((id) => id !== "a");
    expect(after.candidatesFor(`${at}.test`).slice(0, kept.length)).toEqual(kept);
  }
});

test("when the ordering edge dies during an order, one other edge completes it", () => {
  const fleet = fleetWithShop();
  fleet.run(4_000);
  fleet.kill(fleet.edge(fleet.orders[0]?.edge));
  fleet.run(30_000);
  expect(fleet.orders).toHaveLength(2);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test("the other candidates wait while the first edge's order is slow", () => {
  const fleet = fleetWithShop();
  fleet.durationMs = () => 5 * MINUTE;
  fleet.run(6 * MINUTE);
  expect(fleet.orders).toHaveLength(1);
});

test("live edges that do not run ACME are not chosen", () => {
  const fleet = new Fleet({ edges: 8 });
  for (const edge of fleet.edges.slice(1)) edge.process = null;
  const hostnames = publish(fleet, 20);
  fleet.run(MINUTE);
  expect(statesOf(fleet, hostnames)).toEqual(["active"]);
});

test("another edge takes over if the first one cannot reach the CA", () => {
  const fleet = fleetWithShop();
  fleet.respond = (order) =>
    order.edge === fleet.orders[0]?.edge ? failure(order, { scope: "ca" }) : { kind: "issued" };
  fleet.run(3 * MINUTE);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test("both sides of a partition order, and converge on one certificate when it heals", () => {
  const fleet = new Fleet();
  fleet.partition(fleet.edges.slice(0, 2));
  fleet.set(SHOP, "isManaged", true);
  fleet.run(2 * MINUTE);
  fleet.partition([]);
  fleet.run(10 * MINUTE);
  expect(
    fleet.orders
      .map(({ edge }) => fleet.edges.indexOf(fleet.edge(edge)) < 2)
      .map(String)
      .toSorted(),
  ).toEqual(["false", "true"]);
  expect(new Set(fleet.edges.map((edge) => fleet.factsOf(SHOP, edge).certificate)).size).toBe(1);
});

test("a hostname is not ordered until its DNS points at the platform, and then within a minute", () => {
  const fleet = fleetWithShop();
  fleet.pointsHere = () => false;
  fleet.run(HOUR);
  expect([fleet.orders.length, fleet.writes.length, ...statesOf(fleet, [SHOP])]).toEqual([
    0,
    1,
    "waiting-for-dns",
  ]);
  fleet.pointsHere = () => true;
  fleet.run(MINUTE);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test("a failing hostname is tried at most five times an hour, and its retries write nothing", () => {
  const fleet = fleetWithShop();
  fleet.respond = (order) =>
    failure(order, { cause: order.failedValidations % 2 === 0 ? "connection" : "tls" });
  fleet.run(HOUR);
  expect(fleet.orders).toHaveLength(5);
  fleet.tickMs = 30_000;
  fleet.run(3 * DAY);
  expect(fleet.orders.length).toBeGreaterThan(10);
  // The status "ordering", and "failed" once for each of the two causes.
  expect(fleet.writes).toHaveLength(3);
});

test("restarting the edges does not retry a failing hostname immediately", () => {
  const fleet = fleetWithShop();
  fleet.respond = failure;
  fleet.run(HOUR);
  for (const edge of fleet.edges) fleet.start(edge);
  fleet.run(5 * MINUTE);
  expect(fleet.orders).toHaveLength(5);
});

test("retries that hang do not delay a new hostname", () => {
  const fleet = new Fleet({ edges: 1 });
  fleet.respond = (order) => (order.hostname === SHOP ? { kind: "issued" } : failure(order));
  fleet.durationMs = ({ failedValidations }) => (failedValidations === 0 ? 1_000 : HOUR);
  publish(fleet, 100);
  fleet.run(5 * MINUTE);
  fleet.set(SHOP, "isManaged", true);
  fleet.run(6_000);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test("during a CA outage, the statuses are written once, and all orders complete afterwards", () => {
  const fleet = new Fleet();
  fleet.respond = (order) => failure(order, { scope: "ca", cause: "unavailable" });
  const hostnames = publish(fleet, 60);
  fleet.run(20 * MINUTE);
  expect(statesOf(fleet, hostnames)).toEqual(["failed"]);
  fleet.run(2 * HOUR);
  // The status "ordering", and at most one failure from each of the three candidates.
  expect(fleet.writes.length).toBeLessThanOrEqual(4 * hostnames.length);
  fleet.respond = () => ({ kind: "issued" });
  fleet.run(7 * MINUTE);
  expect(statesOf(fleet, hostnames)).toEqual(["active"]);
});

test.each(["ca", "hostname-at-ca"] as const)(
  "no edge orders before Retry-After of the scope %s, even on request",
  (scope) => {
    const fleet = fleetWithShop();
    fleet.respond = (order) => failure(order, { scope, isRateLimit: true, retryAfterMs: HOUR });
    fleet.run(MINUTE);
    fleet.respond = () => ({ kind: "issued" });
    fleet.set(SHOP, "renewalRequestedAtMs", fleet.nowMs);
    fleet.run(58 * MINUTE);
    expect([fleet.orders.length, ...statesOf(fleet, [SHOP])]).toEqual([1, "rate-limited"]);
    fleet.run(2 * MINUTE);
    expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
  },
);

test.each([
  ["hostname-at-ca", "none"],
  ["hostname-at-ca", "resumable"],
  ["hostname-at-ca", "spent"],
  ["hostname", "resumable"],
  ["ca", "none"],
] as const)(
  "an outage of the scope %s with the order %s is retried every five minutes, also after a restart",
  (scope, state) => {
    const fleet = fleetWithShop({ edges: 1 });
    fleet.respond = (order) => failure(order, { scope, isOutage: true, order: state });
    fleet.run(2 * HOUR);
    for (const edge of fleet.edges) fleet.start(edge);
    fleet.run(HOUR);
    const times = [...fleet.orders.map(({ atMs }) => atMs), fleet.nowMs];
    const gaps = times.slice(1).map((atMs, at) => atMs - (times[at] ?? 0));
    // A gap includes the order itself. The restart can interrupt one wait and start another.
    expect(gaps.filter((gapMs) => gapMs > 5 * MINUTE + 10_000).length).toBeLessThanOrEqual(1);
    expect(Math.max(...gaps)).toBeLessThan(10 * MINUTE + 20_000);
    expect(fleet.orders.at(-1)?.failedValidations).toBe(0);
  },
);

test("a long outage does not lengthen the backoff of a later failed validation", () => {
  const fleet = fleetWithShop({ edges: 1 });
  fleet.respond = (order) => failure(order, { scope: "hostname-at-ca", isOutage: true });
  fleet.run(3 * HOUR);
  const before = fleet.orders.length;
  fleet.respond = failure;
  fleet.run(8 * MINUTE);
  expect(fleet.orders.length - before).toBeGreaterThanOrEqual(2);
});

test("other edges leave an interrupted order to its edge for 15 minutes, and then take over", () => {
  const fleet = fleetWithShop();
  fleet.respond = (order) =>
    order.edge === fleet.orders[0]?.edge
      ? failure(order, { scope: "ca", isOutage: true, order: "resumable" })
      : { kind: "issued" };
  fleet.run(14 * MINUTE);
  expect(statesOf(fleet, [SHOP])).toEqual(["failed"]);
  fleet.run(4 * MINUTE);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test.each([
  ["proceeds", true, "active"],
  ["is tried once if the CA does not exempt it", false, "rate-limited"],
])("while the limit on new orders applies, a renewal %s", (_, isExempt, state) => {
  const fleet = fleetWithShop({ edges: 1 });
  fleet.run(MINUTE);
  const limit = {
    scope: "new-orders",
    isRateLimit: true,
    retryAfterMs: HOUR,
    order: "none",
  } as const;
  fleet.respond = (order) =>
    isExempt && order.hostname === SHOP ? { kind: "issued" } : failure(order, limit);
  publish(fleet, 1);
  fleet.run(MINUTE);
  fleet.set(SHOP, "renewalRequestedAtMs", fleet.nowMs);
  fleet.run(MINUTE);
  const later = publish(fleet, 3, "later.test");
  fleet.run(30 * MINUTE);
  expect(fleet.orders.map(({ hostname }) => hostname)).toEqual([SHOP, "site-0.test", SHOP]);
  expect([statesOf(fleet, [SHOP]), statesOf(fleet, later)]).toEqual([[state], ["rate-limited"]]);
});

test.each([
  ["ca", [0, 1]],
  ["new-orders", [0, 1]],
  ["hostname-at-ca", [0, 1]],
  ["hostname", [0]],
] as const)("after a failure of the scope %s, the CAs %j have been tried", (scope, cas) => {
  const fleet = fleetWithShop({ caCount: 2 });
  fleet.respond = (order) => (order.ca === 0 ? failure(order, { scope }) : { kind: "issued" });
  fleet.run(30_000);
  expect(fleet.orders.map(({ ca }) => ca)).toEqual(cas);
});

test.each([
  [90, 60],
  [6, 3],
])("a certificate for %i days is renewed once, after %i days", (lifetimeDays, renewalDays) => {
  const fleet = fleetWithShop({ edges: 3 });
  fleet.lifetimeMs = lifetimeDays * DAY;
  fleet.run(MINUTE);
  fleet.tickMs = 20 * MINUTE;
  fleet.run((renewalDays + 1) * DAY);
  expect(fleet.orders.map(({ atMs }) => Math.floor(atMs / DAY))).toEqual([0, renewalDays]);
  expect(fleet.writes.filter(({ field }) => field === "status")).toHaveLength(2);
});

test.each([
  [10, 10],
  [70, 70],
  [500, 81],
])("a renewal window on day %i causes a renewal on day %i", (windowDay, renewalDay) => {
  const fleet = fleetWithShop({ edges: 3 });
  const window = { startMs: windowDay * DAY, endMs: (windowDay + 0.5) * DAY, retryAfterMs: 0 };
  fleet.renewalInfo = () => (fleet.orders.length === 1 ? window : null);
  fleet.run(MINUTE);
  fleet.tickMs = HOUR;
  fleet.run((renewalDay + 1) * DAY);
  expect(fleet.orders.map(({ atMs }) => Math.floor(atMs / DAY))).toEqual([0, renewalDay]);
});

test("a renewal request causes one order, and ends the backoff of a failed hostname", () => {
  const fleet = fleetWithShop();
  fleet.respond = failure;
  fleet.run(50 * MINUTE);
  fleet.respond = () => ({ kind: "issued" });
  for (const orders of [6, 7]) {
    fleet.set(SHOP, "renewalRequestedAtMs", fleet.nowMs);
    fleet.run(2 * MINUTE);
    expect([fleet.orders.length, ...statesOf(fleet, [SHOP])]).toEqual([orders, "active"]);
  }
});

test("after alreadyReplaced, the edge waits and then orders without naming the certificate", () => {
  const fleet = fleetWithShop();
  fleet.respond = ({ mayReplace }) => ({ kind: mayReplace ? "already-replaced" : "issued" });
  fleet.run(20_000);
  expect(fleet.orders).toHaveLength(1);
  fleet.run(20_000);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test("each failed status that arrives after the certificate is corrected", () => {
  const fleet = fleetWithShop();
  fleet.run(MINUTE);
  for (let late = 0; late < 3; late += 1) {
    fleet.set(SHOP, "status", { state: "failed", reason: "from a partition", at: fleet.nowMs });
    fleet.run(5_000);
    expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
  }
});

test("a staging certificate is replaced once, or removed if its hostname needs none", () => {
  const fleet = new Fleet();
  const certificate = { at: fleet.nowMs, notBeforeMs: 0, notAfterMs: 90 * DAY, isStaging: true };
  for (const hostname of [SHOP, "covered.test"]) fleet.set(hostname, "certificate", certificate);
  fleet.run(1_000);
  fleet.set(SHOP, "isManaged", true);
  fleet.set(SHOP, "certificate", certificate);
  fleet.run(HOUR);
  expect(fleet.orders.map(({ hostname, atMs }) => [hostname, atMs < MINUTE])).toEqual([
    [SHOP, true],
  ]);
  expect(fleet.factsOf("covered.test").certificate).toBeNull();
});

test("another edge takes over from one that lacks the DNS provider's secret", () => {
  const fleet = fleetWithShop();
  const fields = { cause: "dns-secret", isOutage: true, order: "none" } as const;
  fleet.respond = (order) =>
    order.edge === fleet.orders[0]?.edge ? failure(order, fields) : { kind: "issued" };
  fleet.run(2 * MINUTE);
  expect(statesOf(fleet, [SHOP])).toEqual(["active"]);
});

test("a removed hostname loses its status, is not renewed, and loses its certificate on expiry", () => {
  const fleet = fleetWithShop({ edges: 3 });
  fleet.lifetimeMs = HOUR;
  fleet.run(MINUTE);
  fleet.set(SHOP, "isManaged", false);
  fleet.run(50 * MINUTE);
  expect(fleet.factsOf(SHOP)).toMatchObject({
    status: null,
    certificate: { notBeforeMs: expect.any(Number) },
  });
  fleet.run(11 * MINUTE);
  expect([fleet.orders.length, fleet.factsOf(SHOP).certificate]).toEqual([1, null]);
});

test("after random kills, restarts, partitions and CA failures, all edges agree and stop writing", () => {
  for (let seed = 1; seed <= roundsOf("PATINA_ACME_SEEDS", { usual: 20, full: 500 }); seed += 1) {
    const fleet = new Fleet({ seed, edges: 2 + (seed % 6), caCount: 1 + (seed % 2) });
    const { prng } = fleet;
    fleet.respond = (order) =>
      prng.below(3) > 0
        ? { kind: "issued" }
        : failure(order, {
            scope: prng.pick(["ca", "hostname", "hostname-at-ca"] as const) ?? "ca",
          });
    const hostnames: string[] = [];
    for (let round = 0; round < 12; round += 1) {
      hostnames.push(...publish(fleet, 2, `round-${round}.test`));
      fleet.run(prng.below(8_000));
      const edge = fleet.edge(prng.pick(fleet.edges)?.id);
      const faults = [
        () => fleet.kill(edge),
        () => fleet.start(edge),
        () => fleet.partition(prng.sample(fleet.edges, prng.below(3))),
      ];
      prng.pick(faults)?.();
      fleet.run(prng.below(20_000));
    }
    fleet.respond = () => ({ kind: "issued" });
    fleet.partition([]);
    for (const edge of fleet.edges) if (!edge.isUp) fleet.start(edge);
    fleet.tickMs = 2_000;
    fleet.run(20 * MINUTE);
    const settled = fleet.writes.length;
    fleet.run(5 * MINUTE);
    expect([fleet.writes.length, ...statesOf(fleet, hostnames)], `seed ${seed}`).toEqual([
      settled,
      "active",
    ]);
    for (const hostname of hostnames) {
      const certificates = new Set(
        fleet.edges.map((edge) => fleet.factsOf(hostname, edge).certificate),
      );
      expect([certificates.size, certificates.has(null)], `seed ${seed}`).toEqual([1, false]);
    }
  }
});

test.each([false, true])(
  "a failure under a clock that was a year ahead is retried on time (restart: %s)",
  (isRestarted) => {
    const fleet = fleetWithShop({ edges: 1 });
    fleet.clockErrorMs = 365 * DAY;
    fleet.respond = failure;
    fleet.run(30_000);
    fleet.clockErrorMs = 0;
    if (isRestarted) for (const edge of fleet.edges) fleet.start(edge);
    fleet.run(HOUR);
    // The waits are 1, 3, 9 and 27 minutes.
    expect(fleet.orders).toHaveLength(5);
  },
);

test("a certificate whose record has a time in the future is renewed on time", () => {
  const fleet = fleetWithShop({ edges: 1 });
  fleet.run(MINUTE);
  fleet.set(SHOP, "certificate", { at: 365 * DAY, notBeforeMs: 0, notAfterMs: 90 * DAY });
  fleet.tickMs = HOUR;
  fleet.run(62 * DAY);
  expect(fleet.orders.map(({ atMs }) => Math.floor(atMs / DAY))).toEqual([0, 60]);
});

test("a certificate that became due during a suspension is renewed right after it", () => {
  const fleet = fleetWithShop({ edges: 1 });
  fleet.run(HOUR);
  fleet.clockErrorMs = 70 * DAY;
  fleet.run(MINUTE);
  expect(fleet.orders).toHaveLength(2);
});
