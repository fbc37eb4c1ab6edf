import { expect, test } from "vitest";
import { namesIn, ServerNames } from "./server-names.ts";

const names = new ServerNames(
  new Map([
    ["shop.example", "shop"],
    ["*.shop.example", "shop"],
    ["*.example", "all"],
    ["deep.shop.example", "deep"],
    ["192.0.2.1", "address"],
    ["*.0.2.2", "numeric wildcard"],
    ["2001:db8::1", "IPv6"],
  ]),
);

test.each([
  ["shop.example", "shop"],
  ["SHOP.example.", "shop"],
  ["a.shop.example", "shop"],
  ["deep.shop.example", "deep"],
  ["a.b.shop.example", null],
  ["other.example", "all"],
  ["example", null],
  [".example", null],
  ["*.example", "all"],
  ["192.0.2.1", "address"],
  ["192.0.2.2", null],
  ["[2001:db8::1]", "IPv6"],
  ["", null],
])("the certificate for %s is %s", (name, expected) => {
  expect(names.find(name)).toBe(expected);
});

test("namesIn returns the DNS and IP entries of a subjectAltName in normalized form", () => {
  const text = "DNS:A.example., IP Address:192.0.2.1, IP Address:2001:DB8:0:0:0:0:0:1, URI:x:y";
  expect(namesIn(text)).toEqual(["a.example", "192.0.2.1", "2001:db8::1"]);
});
