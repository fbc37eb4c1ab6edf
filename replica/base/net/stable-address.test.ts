import { expect, test } from "vitest";
import { listIpv6Addresses, stableAddressOf } from "./stable-address.ts";

const ADDRESSES = listIpv6Addresses(`\
20010db800000000000000000000000a 02 40 00 01     eth0
20010db800000000000000000000000b 02 40 00 20     eth0
20010db800000000000000000000000c 02 40 00 00     eth0
20010db800000000000000000000000d 02 40 00 c0     eth0
20010db8000000000000000000000001 03 40 00 80     eth1
20010db8000000000000000000000002 02 40 00 80     eth0
20010db800010000000000000000000a 02 40 00 01     eth0
20010db800020000000000000000000a 02 40 00 01     eth0
20010db800020000000000000000000b 02 40 00 00     eth0
`);

test.each([
  ["a temporary address", "2001:db8::a", "2001:db8::2"],
  ["a deprecated address", "2001:db8::b", "2001:db8::2"],
  ["a temporary address next to an autoconfigured one", "2001:db8:2::a", "2001:db8:2::b"],
  ["a stable address", "2001:db8::c", "2001:db8::c"],
  ["the only address of a subnet", "2001:db8:1::a", "2001:db8:1::a"],
  ["an IPv4 address", "192.0.2.1", "192.0.2.1"],
])("stableAddressOf maps %s, %s, to %s", (_title, ip, expected) => {
  expect(stableAddressOf(ip, ADDRESSES)).toBe(expected);
});
