import { expect, test } from "vitest";
import { joinHostPort } from "#base/net/host-port.ts";
import { wildcardHost } from "#base/net/own-address.ts";
import { planProxy } from "./proxy-flags.ts";

test.each([
  ["3000", "localhost:3000"],
  [":3000", "localhost:3000"],
  ["App.internal:80", "app.internal:80"],
  ["http://app.internal", "app.internal:80"],
  ["http://[::1]:3000/", "[::1]:3000"],
])("--to %s is the upstream %s", (to, upstream) => {
  expect(planProxy({ to: [to] }).upstreams).toEqual([upstream]);
});

test.each([
  "localhost",
  "",
  ":0",
  ":70000",
  "http://a:1/path",
  "https://a",
  "http://user@a:1",
  "a:1?b",
])("--to %j is rejected", (to) => {
  expect(() => planProxy({ to: [to] })).toThrow("expected host:port");
});

test("without --host, the proxy serves localhost on loopback only", () => {
  expect(planProxy({ to: ["3000"] })).toMatchObject({
    hosts: ["localhost", "127.0.0.1"],
    http: "127.0.0.1:8080",
    https: null,
  });
});

test("with --host, the proxy serves those names on all interfaces", () => {
  const host = ["App.Example.", "*.bücher.example", "[::1]"];
  expect(planProxy({ to: ["3000"], host, https: true })).toMatchObject({
    hosts: ["app.example", "*.xn--bcher-kva.example", "::1"],
    http: joinHostPort(wildcardHost(), 8080),
    https: joinHostPort(wildcardHost(), 8443),
  });
});

test.each(["https://a.example", "a.example:8443", "a.example/b", "*", ""])(
  "--host %j is rejected",
  (host) => {
    expect(() => planProxy({ to: ["3000"], host: [host] })).toThrow("expected a hostname");
  },
);

test("with --https, only public names use ACME, and they move the listeners to the standard ports", () => {
  const others = [
    "localhost",
    "nas",
    "a.test",
    "a.internal",
    "www.example.com",
    "*.shop.dev",
    "192.0.2.1",
  ];
  const flags = { to: ["3000"], host: ["Shop.dev", ...others], https: true };
  expect(planProxy(flags)).toMatchObject({
    acmeHosts: ["shop.dev"],
    http: joinHostPort(wildcardHost(), 80),
    https: joinHostPort(wildcardHost(), 443),
  });
  expect(planProxy({ ...flags, localCa: true })).toMatchObject({
    acmeHosts: [],
    http: joinHostPort(wildcardHost(), 8080),
  });
  expect(planProxy({ ...flags, https: false }).acmeHosts).toEqual([]);
  expect(() => planProxy({ to: ["3000"], https: true, acme: "https://ca.test/" })).toThrow(
    "--acme needs",
  );
});
