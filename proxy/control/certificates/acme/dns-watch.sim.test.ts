/** Tests how orders follow changes of DNS if the edges do not know their public address. */
import { expect, test } from "vitest";
import { DAY, failure, Fleet, HOUR, MINUTE } from "./fleet-fixture.ts";

const SHOP = "shop.test";
const PLATFORM = "192.0.2.1";

/** A validation succeeds if `dns.addressOf` returns the platform's address and `dns.caa` is empty. */
function fleetWith(hostnames: readonly string[], { edges = 3, isLocal = false } = {}) {
  const fleet = new Fleet({ edges });
  const dns = { addressOf: (_hostname: string) => "198.51.100.1", caa: "", isPortOpen: true };
  fleet.recordsOf = ({ hostname, needsCaa }) => {
    const address = dns.addressOf(hostname);
    const caa = needsCaa ? dns.caa : null;
    return {
      fingerprint: address,
      caa,
      unverified: address,
      isLocal: isLocal && address === PLATFORM,
    };
  };
  fleet.respond = (order) => {
    if (dns.addressOf(order.hostname) !== PLATFORM || !dns.isPortOpen) return failure(order);
    return dns.caa === ""
      ? { kind: "issued" }
      : failure(order, { scope: "hostname-at-ca", cause: "caa" });
  };
  for (const hostname of hostnames) fleet.set(hostname, "isManaged", true);
  const wait = (forMs: number): void => {
    fleet.tickMs = 30_000;
    fleet.run(forMs);
    fleet.tickMs = 1_000;
  };
  const missing = () => hostnames.filter((one) => fleet.factsOf(one).certificate === null);
  return { fleet, dns, wait, missing };
}

function sites(count: number): string[] {
  return Array.from({ length: count }, (_, at) => `site-${at}.test`);
}

test.each([10 * MINUTE, 7 * HOUR, DAY])(
  "a hostname that has failed for %i ms gets its certificate within two minutes of a new address",
  (failingMs) => {
    const { fleet, dns, wait, missing } = fleetWith([SHOP]);
    wait(failingMs);
    dns.addressOf = () => PLATFORM;
    fleet.run(2 * MINUTE);
    expect(missing()).toEqual([]);
  },
);

test("with the DNS check, a hostname that has waited for two days is ordered within two minutes", () => {
  const { fleet, dns, wait, missing } = fleetWith([SHOP], { edges: 1 });
  fleet.pointsHere = (hostname) => dns.addressOf(hostname) === PLATFORM;
  wait(2 * DAY);
  dns.addressOf = () => PLATFORM;
  fleet.run(2 * MINUTE);
  expect([missing(), fleet.orders.length]).toEqual([[], 1]);
});

test("a corrected CAA record ends the backoff", () => {
  const { fleet, dns, wait, missing } = fleetWith([SHOP]);
  Object.assign(dns, { addressOf: () => PLATFORM, caa: "other" });
  wait(7 * HOUR);
  dns.caa = "";
  fleet.run(2 * MINUTE);
  expect(missing()).toEqual([]);
});

test("an address of the host itself is noticed although it changed during a restart", () => {
  const { fleet, dns, wait, missing } = fleetWith([SHOP], { edges: 1, isLocal: true });
  wait(7 * HOUR);
  dns.addressOf = () => PLATFORM;
  for (const edge of fleet.edges) fleet.start(edge);
  fleet.run(2 * MINUTE);
  expect(missing()).toEqual([]);
});

test("400 waiting hostnames use less than half of the CA's 600 orders, and each is ordered when it moves", () => {
  const { fleet, dns, wait, missing } = fleetWith(sites(400));
  wait(3 * HOUR);
  expect(fleet.orders.length).toBeLessThan(250);
  dns.addressOf = (hostname) => (/^site-\d?0\./.test(hostname) ? PLATFORM : "198.51.100.1");
  fleet.run(2 * MINUTE);
  expect(missing()).toHaveLength(390);
});

test("addresses that change all the time cause few orders, and do not delay a move to the platform", () => {
  const { fleet, dns, wait, missing } = fleetWith([SHOP], { isLocal: true });
  dns.addressOf = () => `cdn-${fleet.nowMs}`;
  wait(3 * HOUR);
  expect(fleet.orders.length).toBeLessThan(30);
  dns.addressOf = () => PLATFORM;
  fleet.run(2 * MINUTE);
  expect(missing()).toEqual([]);
});

test("the first success at an address ends the backoff of the other hostnames there", () => {
  const { fleet, dns, wait, missing } = fleetWith(sites(5), { edges: 1 });
  Object.assign(dns, { addressOf: () => PLATFORM, isPortOpen: false });
  wait(7 * HOUR);
  dns.isPortOpen = true;
  fleet.set("site-0.test", "renewalRequestedAtMs", fleet.nowMs);
  fleet.run(2 * MINUTE);
  expect(missing()).toEqual([]);
});
