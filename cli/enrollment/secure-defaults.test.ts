import { existsSync, statSync } from "node:fs";
import { expect, test } from "vitest";
import { inheritedKeysOf, NEW_CLUSTER_KEYS } from "#proxy/config/new-cluster-keys.ts";
import { Platform } from "#tests/support/enrollment-fixture.ts";
import { apiTarget } from "../commands/client/targets.ts";

const tokenOf = (platform: Platform, host: string) =>
  apiTarget({ config: platform.path(host, "../patina.toml") }).token;

test("init enables certificates, the redirect and a token, and names the CA's terms", async () => {
  await using platform = new Platform();
  const output = await platform.succeed("one", "init", "--addr", "127.0.0.1");
  expect(output).toContain("https://letsencrypt.org/repository/");
  expect(platform.config("one")).toMatchObject({
    acme: { default_tls: "auto", check_dns: false },
    proxy: { tls: { redirect_http: "public", public_port: 8443 } },
    sources: { files: { path: platform.path("one", "../sites") } },
  });
  expect(tokenOf(platform, "one")).toHaveLength(48);
  expect(output).not.toContain(tokenOf(platform, "one"));
  expect(statSync(platform.path("one", "../patina.toml")).mode & 0o077).toBe(0);
});

test("init accepts the flag of earlier releases, which changes nothing", async () => {
  await using platform = new Platform();
  const configs: string[] = [];
  for (const [host, ...flags] of [["one"], ["two", "--secure"]] as const) {
    await platform.succeed(
      host,
      "init",
      "--addr=127.0.0.1",
      "--set=api.addr=127.0.0.1:8081",
      ...flags,
    );
    configs.push(platform.read(host, "../patina.toml").replace(tokenOf(platform, host)!, ""));
  }
  expect(configs[1]).toBe(configs[0]);
  expect(platform.config("one").relay.mode).toBe("on");
});

test.each([
  ["new", "on"],
  ["plain", "off"],
])("join and init --ca keep the modes of a %s cluster", async (kind, mode) => {
  await using platform = await (kind === "new" ? Platform.create() : Platform.createPlain());
  await platform.add("edge", "--role=edge");
  const ca = `--ca=${platform.path("first", "ca")}`;
  await platform.succeed("signer", "init", ca, "--name=signer", "--region=ams", "--addr=127.0.0.2");
  for (const host of ["edge", "signer"]) {
    const { relay, acme, proxy } = platform.config(host);
    const features = [
      acme !== undefined,
      proxy.tls.addr !== undefined,
      existsSync(platform.path(host, "../sites")),
    ];
    expect([relay.mode, new Set(features)]).toEqual([mode, new Set([kind === "new"])]);
  }
});

test("each host that joins a new cluster gets its own token, and edges get the cluster's CA", async () => {
  const directory = "https://127.0.0.1:14000/dir";
  const providers = [{ provider: "cloudflare", zones: ["shop.test"], secret_env: "DNS_TOKEN" }];
  await using platform = await Platform.create(
    `--set=acme.directory=${directory}`,
    `--set=acme.dns_providers=${JSON.stringify(providers)}`,
  );
  const { stdout } = await platform.join("edge", await platform.token("--role", "edge"));
  await platform.add("worker");
  expect(stdout).toContain(directory);
  expect(stdout).toContain("shop.test needs its secret on every edge. Set DNS_TOKEN");
  expect(platform.config("edge").acme).toEqual(platform.config("first").acme);
  expect(platform.config("edge").proxy.tls.redirect_http).toBe(true);
  expect(platform.config("worker").acme).toBeUndefined();
  const tokens = ["first", "edge", "worker"].flatMap((host) => tokenOf(platform, host) ?? []);
  expect(new Set(tokens).size).toBe(3);
});

test("init and join omit default values, but the signer sends them for hosts of 0.8", async () => {
  await using platform = await Platform.create();
  await platform.add("worker");
  for (const host of ["first", "worker"]) {
    expect(platform.read(host, "../patina.toml")).not.toMatch(/^\[(?:local_services|sites)\]/m);
    expect(inheritedKeysOf(platform.config(host))).toEqual(NEW_CLUSTER_KEYS);
  }
  expect(await platform.signer("first").directory.inheritedKeys()).toEqual(NEW_CLUSTER_KEYS);
});

test("a joining host writes each inherited value that is not the default", async () => {
  await using platform = await Platform.create();
  const keys = { ...NEW_CLUSTER_KEYS, "local_services.tcp_connect_as": "local" };
  await platform.signer("first").directory.saveInheritedKeys(keys);
  await platform.add("worker");
  expect(inheritedKeysOf(platform.config("worker"))).toEqual(keys);
});

test("init on a worker host accepts another ACME directory, which the edges that join get", async () => {
  const directory = "https://127.0.0.1:14000/dir";
  await using platform = await Platform.create(
    "--role=worker",
    `--set=acme.directory=${directory}`,
  );
  await platform.add("edge", "--role=edge");
  for (const host of ["first", "edge"])
    expect(platform.config(host).acme).toMatchObject({ directory, default_tls: "auto" });
});
