/** Rules and defaults for the `[global]` section of a config file. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { accessWarnings, listenersOf } from "#proxy/process/listener-access.ts";
import { globalReplicaConfig } from "#proxy/process/replicas/global-replica-config.ts";
import { isApiOpen } from "#replica/api/api-access.ts";
import { loadConfig } from "./config-file.ts";
import { databaseGroupsOf } from "./database-group.ts";
import { overridesFromFlags } from "./overrides.ts";

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "patina-global-"));
  writeFileSync(join(directory, "patina.toml"), CONFIG);
});

afterEach(() => rmSync(directory, { recursive: true }));

test("global.db.path defaults to the directory of db.path, unless the config's directory has that database", () => {
  const pathWith = (...flags: string[]) => load("db.path=/data/edge.db", ...flags).global?.db.path;
  const old = join(directory, "patina-global.db");
  expect(pathWith()).toBe("/data/patina-global.db");
  expect(pathWith("global.db.path=./patina-global.db")).toBe(old);
  writeFileSync(old, "");
  expect(pathWith()).toBe(old);
});

test.each([
  [["proxy.tls.addr=0.0.0.0:8443"], "global.gateway.addr", "proxy.tls.addr"],
  [
    ["proxy.tls.addr=0.0.0.0:8443", "global.gateway.addr=192.0.2.1:8443"],
    "global.gateway.addr",
    "proxy.tls.addr",
  ],
  [
    ["proxy.http=[2001:DB8:0::1]:1", "global.gateway.addr=[2001:db8::1]:1"],
    "global.gateway.addr",
    "proxy.http",
  ],
  [["global.gateway.addr=localhost:8082"], "global.gateway.addr", "global.api.addr"],
  [['api.addr=["127.0.0.1:1","127.0.0.1:8082"]'], "global.api.addr", "api.addr"],
  [["telemetry.prometheus.addr=0.0.0.0:8082"], "global.api.addr", "telemetry.prometheus.addr"],
  [["gossip.addr=127.0.0.1:8788"], "global.gossip.addr", "gossip.addr"],
  [["proxy.tls.addr=127.0.0.1:8080"], "proxy.tls.addr", "proxy.http"],
])("%j is rejected because %s shares a port with %s", (flags, key, other) => {
  expect(() => load(...flags)).toThrow(
    new RegExp(`${key}: found .* a port of its own; ${other} is`),
  );
});

test.each([
  [["proxy.tls.addr=192.0.2.1:8443", "global.gateway.addr=192.0.2.2:8443"]],
  [["proxy.tls.addr=0.0.0.0:8443", "global.gateway.addr=[2001:db8::1]:8443"]],
  [["global.gossip.addr=[::]:8443"]],
  [["proxy.http=127.0.0.1:0", "global.gateway.addr=127.0.0.1:0"]],
])("%j is accepted because no sockets overlap", (flags) => {
  expect(() => load(...flags)).not.toThrow();
});

test("a malformed gateway address is reported as a config error", () => {
  expect(() => load("global.gateway.addr=nonsense")).toThrow(
    expect.objectContaining({ code: "CONFIG_INVALID" }),
  );
});

test.each(["db.path", "db.subscriptions_path", "checkpoints.target"])(
  "the two replicas cannot share %s",
  (key) => {
    expect(() => load(`${key}=same`, `global.${key}=same`)).toThrow(
      `global.${key} is the same as ${key}`,
    );
  },
);

test("the global replica gets its own subscriptions directory, checkpoints and group", () => {
  const { db, checkpoints } = globalReplicaConfig(load("checkpoints.target=regional"), "/state");
  expect([db.subscriptions_path, checkpoints.target]).toEqual([
    join(directory, "subscriptions-global"),
    undefined,
  ]);
  const group = process.getegid?.();
  const config = load("global.checkpoints.target=global", `global.db.group=${group}`);
  expect(globalReplicaConfig(config, "/state").checkpoints.target).toBe(join(directory, "global"));
  expect(databaseGroupsOf(config, "edge")).toEqual({ globalDatabaseGroup: group });
});

test("the global API requires the regional API's token unless it has its own", () => {
  const tokenOf = (...overrides: string[]) =>
    globalReplicaConfig(load(...overrides), "/state").api.authz?.["bearer-token"];
  const [regional, global] = ["api.authz.bearer-token=one", "global.api.authz.bearer-token=two"];
  expect([tokenOf(), tokenOf(regional), tokenOf(regional, global)]).toEqual([
    undefined,
    "one",
    "two",
  ]);
});

test("the global API is open with the regional one only on loopback, and unless it has its own authz", () => {
  const open = "api.authz.required=false";
  const isOpen = (...overrides: string[]) =>
    isApiOpen(globalReplicaConfig(load(...overrides), "/state").api);
  expect([isOpen(), isOpen(open), isOpen(open, "global.api.authz.bearer-token=two")]).toEqual([
    false,
    true,
    false,
  ]);
  expect(isOpen("global.api.addr=192.0.2.1:8082")).toBe(false);
  expect(() => load(open, "global.api.addr=192.0.2.1:8082")).toThrow(
    /global\.api\.addr: .*loopback/,
  );
});

test("an edge's listeners and access warnings include those of [global]", () => {
  const config = load('global.api.allowed_hosts=["*"]', "global.api.authz.required=false");
  const namesOf = (mode: "edge" | "agent") =>
    listenersOf({ config, mode, stateFolder: "/state" }).map(({ name }) => name);
  expect(namesOf("edge").slice(-4)).toEqual([
    "gateway",
    "global-api",
    "global-gossip",
    "global-admin",
  ]);
  expect(namesOf("agent")).not.toContain("gateway");
  expect(accessWarnings(config)).toEqual([expect.stringMatching(/^global\.api\.allowed_hosts/)]);
});

function load(...flags: readonly string[]) {
  return loadConfig({ file: join(directory, "patina.toml"), overrides: overridesFromFlags(flags) })
    .config;
}

const CONFIG = `
gossip.plaintext = true
replica.region = "ams"
[proxy.tls]
addr = "0.0.0.0:443"
certificates = [{ cert_file = "site.pem", key_file = "site.key" }]
[global.gossip.tls]
cert_file = "server.pem"
key_file = "server.key"
ca_file = "ca.pem"
client = { cert_file = "client.pem", key_file = "client.key" }
`;
