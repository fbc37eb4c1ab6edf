/** Tests how the first host of a cluster, which has no bootstrap addresses, starts with an empty database. */
import { cpSync, existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { listKnownMembers } from "#proxy/control/hosts/discovery/known-members.ts";
import { globalReplicaConfig } from "#proxy/process/replicas/global-replica-config.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const KNOWN = "tls/known-members.json";

test("the first edge starts late without waiting, and waits for its peer after it has lost its database", async () => {
  const platform = await Platform.createPlain(
    "--set=gossip.cluster_id=7",
    ...(await freePortFlags()),
  );
  onTestFinished(() => platform[Symbol.asyncDispose]());
  const start = async (host: string, event: string) => {
    const args = [
      host === "first" ? "run" : "agent",
      "--config",
      platform.path(host, "../patina.toml"),
    ];
    const running = startPatina(args, { env: TOLERANT_CONFIG });
    onTestFinished(async () => void (await running.end()));
    await until(`${host} logs ${event}`, () => running.output.stderr.includes(event));
    return running;
  };
  await platform.addOnFreePorts("never-started");
  await platform.addOnFreePorts("w");
  await platform.stopSigner("first");
  const first = await start("first", "edge-ready");
  await platform.succeed("first", "hostnames", "add", "wiki.test", "--app=wiki");
  const worker = await start("w", "replica-started");
  await until("the edge has recorded the worker", () => {
    return (
      existsSync(platform.path("first", KNOWN)) && platform.read("first", KNOWN).includes('"w"')
    );
  });
  expect(platform.read("first", KNOWN)).not.toContain("never-started");
  await Promise.all([first.end(), worker.end()]);
  for (const name of readdirSync(platform.path("first", "")))
    if (!["ca", "tls", "edge-secrets"].includes(name))
      rmSync(platform.path("first", name), { recursive: true });

  const empty = await start("first", "replica-started");
  const { port } = splitHostPort(platform.config("first").proxy.http);
  const visit = () => send(port, "/", { headers: { host: "wiki.test" } });
  const { stdout } = await platform.run("first", "status");
  expect(stdout).toMatch(new RegExp(`INCOMPLETE.*${platform.config("w").gossip.addr}`));
  await expect(visit()).rejects.toThrow("ECONNREFUSED");
  await start("w", "replica-started");
  await until("the edge is ready", () => empty.output.stderr.includes("edge-ready"));
  expect((await visit()).headers["patina-error"]).toBe("ROUTE_NO_MACHINE");
});

test("a signer that has run knows the members, but not restricted or removed hosts", async () => {
  await using platform = await Platform.create();
  for (const host of ["w", "removed"]) await platform.addOnFreePorts(host);
  await platform.addOnFreePorts("r", "--role=restricted", "--name=r");
  const removed = { name: "removed", address: platform.config("removed").gossip.addr };
  writeFileSync(platform.path("first", KNOWN), JSON.stringify([removed]));
  const { hosts } = platform.signer("first");
  await hosts.remove((await hosts.list()).hosts.find(({ name }) => name === "removed")!.id);
  expect(await knownTo(platform, "first")).toEqual([platform.config("w").gossip.addr]);
  expect(await knownTo(platform, "w")).toEqual([]);
});

test("a first host without a signer's records knows the members that it has recorded", async () => {
  await using platform = await Platform.create();
  rmSync(platform.path("first", "ca/hosts"), { recursive: true });
  writeFileSync(platform.path("first", KNOWN), '[{"name":"w","address":"192.0.2.2:8787"}]');
  expect(await knownTo(platform, "first")).toEqual(["192.0.2.2:8787"]);
  writeFileSync(platform.path("first", KNOWN), "[null]");
  await expect(knownTo(platform, "first")).rejects.toThrow("known-members.json is damaged");
});

test("a new signer from a copy of the CA directory knows the earlier members", async () => {
  await using platform = await Platform.create(...(await freePortFlags()));
  await platform.stopSigner("first");
  const keys = platform.path("backup", "");
  cpSync(platform.path("first", "ca"), keys, { recursive: true });
  const place = ["--region=ams", "--name=new", "--addr=127.0.0.1", ...(await freePortFlags())];
  await platform.succeed("new", "init", `--ca=${keys}`, ...place);
  expect(await knownTo(platform, "new")).toEqual([platform.config("first").gossip.addr]);
});

test("an edge of another region is known only in the global cluster", async () => {
  await using platform = await Platform.create("--cluster-per-region");
  await platform.addOnFreePorts("far", "--role=edge", "--region=syd", "--new-region");
  for (const file of [KNOWN, "tls/global/known-members.json"])
    writeFileSync(platform.path("first", file), "[]");
  expect(await knownTo(platform, "first")).toEqual([]);
  const stateFolder = platform.path("first", "state");
  const config = globalReplicaConfig(platform.config("first"), stateFolder);
  expect(await listKnownMembers({ config, cluster: "global", stateFolder })).toEqual([
    platform.config("far").global?.gossip.addr,
  ]);
});

function knownTo(platform: Platform, host: string): Promise<string[]> {
  const stateFolder = platform.path(host, "state");
  return listKnownMembers({ config: platform.config(host), cluster: "regional", stateFolder });
}
