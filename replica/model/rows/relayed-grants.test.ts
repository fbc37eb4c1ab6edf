import { expect, test } from "vitest";
import { accessOf, machineProblem, NO_ADDRESS, parseGrant } from "./grants.ts";

test.each([
  ["127.0.0.1:80 via r@192.0.2.2:8787", [], true],
  ["unix:/a.sock via r@192.0.2.2:8787", [], true],
  ["172.17.0.2:80 via r@192.0.2.2:8787", ["172.17.0.0/16"], true],
  ["127.0.0.1:80 via r@192.0.2.2:8787", ["172.17.0.0/16", "192.0.2.2"], false],
  ["unix:/a.sock via r@192.0.2.2:8787", ["172.17.0.0/16"], false],
  ["127.0.0.1:80 via edge@192.0.2.2:8787", [], false],
  ["unix:/a.sock via edge", [], false],
  ["unix:/a.sock", [], false],
  ["127.0.0.1:80 via r@192.0.2.1:8787", [], false],
])(
  "a restricted host's service at %s with the networks %j is granted: %s",
  (address, networks, isGranted) => {
    const grant = parseGrant(JSON.stringify({ apps: ["shop"], networks }));
    const access = accessOf({ name: "r", region: "ams", pool: null, ip: "192.0.2.2" }, () => grant);
    const services = [{ name: "web", protocol: "http", address }];
    expect(machineProblem(access, { appId: "shop", region: "", services }) === null).toBe(
      isGranted,
    );
  },
);

test.each([
  [NO_ADDRESS, "192.0.2.2:80 via r", true],
  [NO_ADDRESS, "unix:/a.sock via r", true],
  [NO_ADDRESS, "192.0.2.2:80", false],
  [NO_ADDRESS, "192.0.2.2:80 via other", false],
  [NO_ADDRESS, "192.0.2.2:80 via r@0.0.0.0:8787", false],
  [NO_ADDRESS, "192.0.2.3:80 via r", false],
  ["192.0.2.2", "192.0.2.2:80 via r", false],
])("a host that is certified at %s may publish %s: %s", (ip, address, isGranted) => {
  const grant = parseGrant(
    JSON.stringify({ apps: ["shop"], networks: ["192.0.2.2", "127.0.0.1"] }),
  );
  const access = accessOf({ name: "r", region: "ams", pool: null, ip }, () => grant);
  const services = [{ name: "web", protocol: "http", address }];
  expect(machineProblem(access, { appId: "shop", region: "", services }) === null).toBe(isGranted);
});
