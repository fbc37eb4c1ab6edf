import { expect, test } from "vitest";
import { APP_SETTINGS } from "../settings.ts";
import { originPattern, OriginSet } from "./origins.ts";

test.each([
  ["HTTPS://App.Example.com:443/", "https://app.example.com"],
  ["http://localhost:3000", "http://localhost:3000"],
  ["https://*.bücher.example", "https://*.xn--bcher-kva.example"],
  ["http://[2001:DB8:0::1]:81", "http://[2001:db8::1]:81"],
  ["capacitor://localhost", "capacitor://localhost"],
  ["app.example.com", undefined],
  ["https://app.example.com/path", undefined],
  ["https://user@app.example.com", undefined],
  ["https://app-*.example.com", undefined],
  ["https://%2a.example.com", undefined],
  ["https://*", undefined],
  ["https://example.com:99999", undefined],
])("the origin %s is read as %s", (written, read) => {
  expect(originPattern.read(written)).toBe(read);
});

test.each([
  ["https://ui.test", true],
  ["https://a.b.shop.test", true],
  ["https://shop.test", false],
  ["https://.shop.test", false],
  ["https://myshop.test", false],
  ["https://a.shop.test.other.test", false],
  ["https://a.shop.test:8443", false],
  ["http://a.shop.test", false],
  ["https://other.test/.shop.test", false],
  ["https://other.test https://a.shop.test", false],
  ["https://*.shop.test", false],
  ["https://ui.test.other.test", false],
  ["null", false],
])("an exact origin and a wildcard allow %s: %s", (origin, isAllowed) => {
  const origins = new OriginSet(["https://ui.test", "https://*.shop.test"]);
  expect(origins.allow([origin])).toBe(isAllowed ? origin : null);
  expect(origins.allow([origin, origin])).toBeNull();
});

test.each([
  [{ credentials: true }, ["origins", 0]],
  [{ origins: ["https://ui.test", "ui.test"] }, ["origins", 1]],
  [{ origins: Array.from({ length: 101 }, (_, at) => `https://${at}.test`) }, ["origins"]],
  [{ origins: "*", credentials: true }, []],
  [{ origins: "null", credentials: true }, []],
  [{ origins: "https://ui.test", credentials: true, expose_headers: "*" }, []],
  [{ origins: "*", max_age_ms: 600 }, []],
  [{ origins: "*", headers: ["x-a\r\nx-b"] }, ["headers", 0]],
])("an invalid CORS policy is rejected at the invalid part: case %#", (cors, path) => {
  expect(APP_SETTINGS.read({ cors }).problems).toMatchObject([{ name: "cors", path }]);
});
