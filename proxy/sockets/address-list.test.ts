import { BlockList, isIPv4 } from "node:net";
import { expect, test } from "vitest";
import { addressTest, isNetwork } from "./address-list.ts";

test.each([
  ["192.0.2.0/24", "192.0.2.255", true],
  ["192.0.2.0/24", "192.0.3.0", false],
  ["192.0.2.7", "192.0.2.7", true],
  ["192.0.2.7", "192.0.2.8", false],
  ["192.0.2.0/24", "::ffff:192.0.2.1", true],
  ["::ffff:192.0.2.0/120", "192.0.2.1", true],
  ["fe80::/10", "fe80::1%eth0", true],
  ["2001:db8::/32", "2001:db8:1::5", true],
  ["2001:db8::/32", "2001:db9::5", false],
  ["0.0.0.0/0", "8.8.8.8", true],
  ["0.0.0.0/0", "2001:db8::1", false],
  ["192.0.2.0/24", "", false],
])("%s contains %s: %s", (text, address, expected) => {
  expect(addressTest([text])?.(address)).toBe(expected);
});

test("addressTest agrees with Node's BlockList for every prefix length, including mapped addresses", () => {
  const bases = [
    "0.0.0.0",
    "192.0.2.7",
    "::",
    "::ffff:192.0.2.7",
    "::fffe:0:0",
    "2001:db8::1",
    "::1",
  ];
  const clients = [...bases, "192.0.2.6", "203.0.113.1", "::1:0:0:0", "2001:db8::2", "ffff::"];
  const familyOf = (address: string) => (isIPv4(address) ? "ipv4" : "ipv6");
  for (const base of bases) {
    for (let prefix = 0; prefix <= (isIPv4(base) ? 32 : 128); prefix += 1) {
      const list = new BlockList();
      list.addSubnet(base, prefix, familyOf(base));
      const expected = clients.filter((client) => list.check(client, familyOf(client)));
      expect(clients.filter(addressTest([`${base}/${prefix}`])!), `${base}/${prefix}`).toEqual(
        expected,
      );
    }
  }
});

test("addressTest returns null for an empty list, so no lookup is needed", () => {
  expect(addressTest([])).toBeNull();
});

test.each([
  ["10.0.0.0/8", true],
  ["::1", true],
  ["10.0.0.0/33", false],
  ["::/129", false],
  ["10.0.0", false],
  ["proxy.example", false],
  ["", false],
])("%s is a network: %s", (text, expected) => {
  expect(isNetwork(text)).toBe(expected);
});
