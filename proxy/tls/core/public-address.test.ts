import { expect, test } from "vitest";
import { publicAddressFinder } from "./public-address.ts";

test.each([
  [["192.0.2.1", "2001:DB8:0::1/128"], "192.0.2.1", "2001:db8::1"],
  [["192.0.2.1/32", "2001:db8::/32"], "192.0.2.1", undefined],
  [["192.0.2.1", "192.0.2.2"], undefined, undefined],
  [["192.0.2.0/28"], undefined, undefined],
  [[], undefined, undefined],
])("publicAddressFinder with %j returns %s for IPv4 and %s for IPv6", (addresses, ipv4, ipv6) => {
  expect(["10.0.0.5", "fd00::5"].map(publicAddressFinder(addresses))).toEqual([ipv4, ipv6]);
});
