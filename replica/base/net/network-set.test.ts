import { BlockList } from "node:net";
import { expect, test } from "vitest";
import { NetworkSet, readNetwork } from "./network-set.ts";

test.each([
  ["192.0.2.7", "192.0.2.7"],
  ["192.0.2.7/32", "192.0.2.7"],
  ["192.0.2.7/24", "192.0.2.0/24"],
  ["0.0.0.0/0", "0.0.0.0/0"],
  ["2001:DB8:0:0::1/33", "2001:db8::/33"],
  ["::ffff:192.0.2.7/120", "192.0.2.0/24"],
  ["::ffff:192.0.2.7/95", null],
  ["192.0.2.0/33", null],
  ["192.0.2.0/", null],
  ["192.0.2", null],
  ["192.0.2.256", null],
  ["2001:db8::/129", null],
  ["example.com", null],
  ["", null],
])("readNetwork(%j) returns %j", (text, normal) => {
  expect(readNetwork(text)).toBe(normal);
});

test("a set agrees with Node's BlockList at every boundary of nested and adjacent networks", () => {
  const ranges = [
    [0, 30],
    [4, 30],
    [32, 27],
    [40, 29],
    [64, 32],
    [248, 29],
  ] as const;
  const oracle = new BlockList();
  const entries = ranges.flatMap(([last, prefix]) => {
    oracle.addSubnet(`192.0.2.${last}`, prefix);
    oracle.addSubnet(`2001:db8::${last.toString(16)}`, prefix + 96, "ipv6");
    return [`192.0.2.${last}/${prefix}`, `2001:db8::${last.toString(16)}/${prefix + 96}`];
  });
  const set = new NetworkSet(entries.toReversed());
  for (let last = 0; last < 256; last += 1) {
    const [ipv4, ipv6] = [`192.0.2.${last}`, `2001:db8::${last.toString(16)}`];
    expect([ipv4, set.has(ipv4)]).toEqual([ipv4, oracle.check(ipv4)]);
    expect([ipv6, set.has(ipv6)]).toEqual([ipv6, oracle.check(ipv6, "ipv6")]);
  }
});

test("a mapped IPv4 address matches IPv4 networks only, and other text matches nothing", () => {
  expect(new NetworkSet(["192.0.2.0/24"]).has("::ffff:192.0.2.1")).toBe(true);
  expect(new NetworkSet(["::/0"]).has("::ffff:192.0.2.1")).toBe(false);
  expect(new NetworkSet(["0.0.0.0/0", "::/0"]).has("unknown")).toBe(false);
});
