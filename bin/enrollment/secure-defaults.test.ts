import { rmSync, statSync } from "node:fs";
import { expect, test } from "vitest";
import { inheritedKeysOf, NEW_CLUSTER_KEYS } from "../../proxy/config/new-cluster-keys.ts";
import { Platform } from "../../tests/support/enrollment-fixture.ts";
import { apiTarget } from "../commands/client/targets.ts";

const tokenOf = (platform: Platform, host: string) =>
  apiTarget({ config: platform.path(host, "../patina.toml") }).token;

test("init --secure enables certificates, the redirect and a token, and names the CA's terms", async () => {
  await using platform = new Platform();
  const output = await platform.succeed("one", "init", "--secure", "--addr", "127.0.0.1");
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

test("plain init enables none of the secure defaults, and recommends the flag", async () => {
  await using platform = new Platform();
  expect(await platform.succeed("one", "init", "--addr", "127.0.0.1")).toContain("init --secure");
  const { acme, api, sources } = platform.config("one");
  expect([acme, api.authz, sources.files]).toEqual([undefined, undefined, undefined]);
});

test("each host that joins a secure cluster gets its own token, and edges get the cluster's CA", async () => {
  const directory = "https://127.0.0.1:14000/dir";
  const providers = [{ provider: "cloudflare", zones: ["shop.test"], secret_env: "DNS_TOKEN" }];
  await using platform = await Platform.create(
    "--secure",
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

test("the hosts of a new cluster get its safer defaults, and those of an older cluster do not", async () => {
  await using platform = await Platform.create();
  await platform.add("worker");
  const safer = { tcp_connect_as: "remote", token_containers: "own", token_ports: "granted" };
  for (const host of ["first", "worker"])
    expect(platform.config(host).local_services).toEqual(safer);
  expect(inheritedKeysOf(platform.config("worker"))).toEqual(NEW_CLUSTER_KEYS);
  rmSync(platform.path("first", "ca/defaults.json"));
  await platform.add("older");
  expect(inheritedKeysOf(platform.config("older"))).toEqual({});
});
