import { isIPv4, isIPv6 } from "node:net";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { addressText, ipv4Bytes, ipv6Bytes } from "./ip-address.ts";

test("property: ipv6Bytes accepts the same strings as net.isIPv6, and addressText formats them as URL does", async () => {
  const group = fc.constantFrom("0", "0", "1", "0a", "Ab0", "fffe", "");
  const last = fc.constantFrom("7", "7", "", "1.2.3.4", "1.2.3", "01.2.3.4", "12345", "g", "7 ");
  const texts = fc
    .tuple(fc.array(group, { maxLength: 9 }), last)
    .map((one) => one.flat().join(":"));
  await fc.assert(
    fc.property(texts, fc.constantFrom("", "", "%eth0", "%"), (text, zone) => {
      const bytes = ipv6Bytes(text + zone);
      expect(bytes !== null).toBe(isIPv6(text + zone));
      if (bytes !== null) expect(`[${addressText(bytes)}]`).toBe(new URL(`http://[${text}]`).host);
    }),
    { numRuns: 5_000 },
  );
});

test("property: ipv4Bytes accepts the same strings as net.isIPv4, and addressText restores the input", async () => {
  const part = fc.constantFrom("0", "9", "99", "199", "249", "255", "256", "01", "", "a");
  await fc.assert(
    fc.property(fc.array(part, { minLength: 3, maxLength: 5 }), (parts) => {
      const text = parts.join(".");
      const bytes = ipv4Bytes(text);
      expect(bytes && addressText(bytes)).toBe(isIPv4(text) ? text : null);
    }),
    { numRuns: 2_000 },
  );
});
