import * as fc from "fast-check";
import { expect, test } from "vitest";
import { addressText, ipv6Bytes } from "#base/net/ip-address.ts";
import { clientAddress } from "./client-address.ts";

test.each([
  ["192.0.2.1", "192.0.2.1"],
  ["::ffff:192.0.2.1", "192.0.2.1"],
  ["::FFFF:c000:0201", "192.0.2.1"],
  ["0:0:0:0:0:ffff:192.0.2.1", "192.0.2.1"],
  ["2001:DB8:0:0:1:0:0:1", "2001:db8::1:0:0:1"],
  ["2001:db8:0:1:1:1:1:1", "2001:db8:0:1:1:1:1:1"],
  ["fe80::1%eth0", "fe80::1"],
  ["64:ff9b::192.0.2.1", "64:ff9b::c000:201"],
  ["::", "::"],
  ["::1", "::1"],
  ["1::", "1::"],
  ["1:2:3:4:5:6:7:8:9", "1:2:3:4:5:6:7:8:9"],
  ["::ffff:192.0.2.256", "::ffff:192.0.2.256"],
  ["", ""],
])("clientAddress normalizes %s to %s", (text, expected) => {
  expect(clientAddress(text)).toBe(expected);
});

test("clientAddress gives the same result for every spelling of an IPv6 address", async () => {
  const bytes = fc.array(fc.constantFrom(0, 0, 0, 1, 16, 255), { minLength: 16, maxLength: 16 });
  await fc.assert(
    fc.property(bytes, (numbers) => {
      const address = Uint8Array.from(numbers);
      const groups = Array.from({ length: 8 }, (_, at) =>
        ((numbers[at * 2] ?? 0) * 256 + (numbers[at * 2 + 1] ?? 0)).toString(16).padStart(4, "0"),
      );
      expect(ipv6Bytes(groups.join(":"))).toEqual(address);
      expect(clientAddress(groups.join(":"))).toBe(addressText(address));
      expect(clientAddress(addressText(address))).toBe(addressText(address));
    }),
  );
});
