import type { NetworkInterfaceInfo } from "node:os";
import { expect, test } from "vitest";
import { wildcardHost } from "#base/net/own-address.ts";
import { describeVersionMismatch } from "#proxy/control/hosts/enrollment/ip-versions.ts";
import { defaultIp } from "./host-address.ts";

const IPV4 = { family: "IPv4", address: "192.0.2.1" } as NetworkInterfaceInfo;
const IPV6 = { family: "IPv6", address: "2001:db8::1" } as NetworkInterfaceInfo;

test("the default address prefers IPv4, unless it is a bridge's or the external address is IPv6", () => {
  expect(defaultIp(undefined, { eth0: [IPV6, IPV4] })).toBe(IPV4.address);
  expect(defaultIp(undefined, { docker0: [IPV4], eth0: [IPV6] })).toBe(IPV6.address);
  expect(defaultIp("2001:db8::9", { eth0: [IPV4, IPV6] })).toBe(IPV6.address);
  expect(defaultIp(undefined, {})).toBe("127.0.0.1");
});

test("a new edge listens on both IP versions only if the host has IPv6", () => {
  expect(wildcardHost({ eth0: [IPV4, IPV6] })).toBe("::");
  expect(wildcardHost({ eth0: [IPV4] })).toBe("0.0.0.0");
});

test("a signer's IP version is reported only if the host lacks it", () => {
  const on = (...eth0: NetworkInterfaceInfo[]) =>
    describeVersionMismatch("192.0.2.9:8790", undefined, { eth0 });
  expect(on(IPV6)).toContain("it has an IPv4 address, but this host uses only IPv6");
  expect(on(IPV6, IPV4)).toBeNull();
});
