import { expect, test } from "vitest";
import { apiTarget } from "./targets.ts";

test.each([
  ["https://api.example.com", "api.example.com:443"],
  ["https://[2001:db8::1]/", "[2001:db8::1]:443"],
  ["https://api.example.com:8443", "api.example.com:8443"],
])("--api-addr %s connects to %s with HTTPS", (apiAddr, expected) => {
  expect(apiTarget({ apiAddr, token: "t" })).toMatchObject({ apiAddr: expected, caPem: null });
});
