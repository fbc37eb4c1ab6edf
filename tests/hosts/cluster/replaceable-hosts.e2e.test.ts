/** Joins, moves and replaces hosts and signers, with signers that run inside the test process. */
import * as fs from "node:fs";
import { describe, expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { saveLocalIp } from "#cli/enrollment/boot.ts";
import { identityTextOf, ownRecordOf } from "#proxy/control/hosts/enrollment/host-identity.ts";
import { restrictedRenewal } from "#proxy/control/hosts/enrollment/protocol.ts";
import { decodeToken, encodeToken } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { Sweeper } from "#proxy/control/hosts/enrollment/signer/signer-sweep.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { isTakeover } from "#proxy/removals/removal.ts";
import { certifyKey } from "#replica/driver/certificates/certificates.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";

const EPHEMERAL = ["--reusable", "--ephemeral=10m", "--ttl=365d"];
const NOW = "--wait=0";
const GRACE_MS = 120_000;
const FOREIGN_IP = "203.0.113.77";

describe("reusable tokens", () => {
  test("a signer with only the CA keys accepts a reusable token after the operator's confirmation", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL);
    await platform.succeed("w", "join", token, "--name=w");
    const signer = await restoreSigner(platform);
    expect((await platform.join("x", token, signer, NOW)).stderr).toContain("join-token confirm");
    const fresh = await platform.succeed("new", "join-token", "create", "--reusable");
    await platform.succeed("y", "join", fresh.trim().split(" ")[2]!, "--name=y");
    await platform.succeed("new", "join-token", "confirm");
    await platform.succeed("x", "join", token, "--name=x", signer);
    expect(recordOf(platform, "x")).toMatchObject({ role: "worker", expireAfterMs: 600_000 });
    await platform.succeed("w", "join", token, signer);
    expect(await platform.succeed("new", "hosts", "list")).toMatch(/^w +worker +ams .* joined$/m);
    await platform.succeed("new", "join-token", "revoke", token);
    expect((await platform.join("z", token, signer)).stderr).toContain("was revoked");
  });

  test("a revoked or expired token is reported as rejected although another signer is dead", async () => {
    await using platform = await Platform.create();
    const [revoked, expired] = [await platform.token(...EPHEMERAL), await platform.token()];
    await platform.succeed("first", "join-token", "revoke", revoked);
    const dead = `--signer=127.0.0.1:${(await freePorts(1))[0]}`;
    const rejection = (text: string) => ({ code: 12, stderr: expect.stringContaining(text) });
    expect(await platform.join("w", revoked, dead)).toMatchObject(rejection("was revoked"));
    platform.clockOffsetMs = 31 * DAY_MS;
    expect(await platform.join("w", expired, dead)).toMatchObject(rejection("token expired"));
  });

  test("a signer rejects a reusable token whose terms were changed", async () => {
    await using platform = await Platform.create();
    const token = decodeToken(await platform.token(...EPHEMERAL))!;
    const forged = encodeToken({ ...token, terms: token.terms!.replace("worker", "edge") });
    expect((await platform.join("w", forged)).stderr).toContain("unknown");
  });

  test("a reusable token without terms, as 0.3 created it, works until it is revoked", async () => {
    await using platform = await Platform.create();
    const token = encodeToken({
      ...decodeToken(await platform.token("--reusable"))!,
      terms: undefined,
    });
    for (const host of ["a", "b"]) expect((await platform.join(host, token)).code).toBe(0);
    await platform.succeed("first", "join-token", "revoke", decodeToken(token)!.id);
    expect((await platform.join("c", token)).stderr).toContain("was revoked");
  });
});

describe("the boot command", () => {
  test.each(["worker", "restricted"])(
    "a %s host keeps its identity across boots and addresses",
    async (role) => {
      await using platform = await Platform.create();
      const token = await platform.token(...EPHEMERAL, `--role=${role}`, "--name=w");
      const boot = (ip: string) => platform.run("w", "join", token, `--addr=${ip}`, NOW);
      await boot("127.0.0.2");
      const before = recordOf(platform, "w");
      expect((await boot("127.0.0.2")).code).toBe(0);
      expect(recordOf(platform, "w")).toEqual(before);
      platform.running.add("w");
      expect((await boot("127.0.0.3")).stderr).toContain("still running at its recorded address");
      platform.running.delete("w");
      expect((await boot("127.0.0.3")).stdout).toContain("at 127.0.0.3, which replaces 127.0.0.2");
      expect(recordOf(platform, "w")).toMatchObject({
        id: before.id,
        cluster: { address: "127.0.0.3:8787" },
      });
      expect(platform.read("w", "../patina.toml")).not.toContain("127.0.0.2");
      await platform.stopSigner("first");
      expect((await boot("127.0.0.3")).code).toBe(0);
      expect((await boot("127.0.0.4")).code).not.toBe(0);
    },
  );

  test("a restricted host that has lost its address does not boot without a signer", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL, "--role=restricted", "--name=r");
    const boot = () => platform.run("r", "join", token, NOW);
    await boot();
    await platform.signer("first").reassign(recordOf(platform, "r"), FOREIGN_IP);
    const certificate = platform.certificate("r", "tls/client.pem");
    const renewal = await platform.signer("first").renew(certificate, {}, FOREIGN_IP);
    fs.writeFileSync(platform.path("r", "tls/client.pem"), restrictedRenewal.parse(renewal).client);
    await platform.stopSigner("first");
    const failure = { code: 11, stderr: expect.stringContaining("address has changed") };
    expect(await boot()).toMatchObject(failure);

    // Behind NAT, only the local address shows a move.
    const tls = platform.path("r", "tls");
    await saveLocalIp(tls, { local: "127.0.0.1", certified: FOREIGN_IP });
    expect((await boot()).code).toBe(0);
    await saveLocalIp(tls, { local: "203.0.113.78", certified: FOREIGN_IP });
    expect(await boot()).toMatchObject(failure);

    await platform.startSigner("first");
    expect((await boot()).stdout).toContain(`at 127.0.0.1, which replaces ${FOREIGN_IP}`);
    await platform.stopSigner("first");
    expect((await boot()).code).toBe(0);
  });

  test("a host that boots at its address again becomes newer than a host that has had it since", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL);
    for (const host of ["a", "b", "a"]) await platform.join(host, token, "--addr=127.0.0.2");
    const [a, b] = [recordOf(platform, "a"), recordOf(platform, "b")];
    expect(a.addressedAtMs).toBeGreaterThan(b.addressedAtMs!);
  });

  test("a removed host rejoins neither with its disk nor with an empty one", async () => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    const token = await platform.token(...EPHEMERAL);
    await platform.join("w", token, ...(await freePortFlags()));
    await platform.succeed("first", "hosts", "remove", "w");
    expect((await platform.join("w", token)).stderr).toContain("has been removed");
    await platform.stopSigner("first");
    expect((await platform.join("w", token, NOW)).code).not.toBe(0);
    await platform.startSigner("first");
    expect((await platform.run("x", "join", token, "--name=w")).stderr).toContain(
      "has been removed",
    );
    await platform.succeed("x", "join", await platform.token("--name=w"));
  });

  test("patina init --ca changes the address of a signer that already has a config", async () => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    const ca = `--ca=${platform.path("first", "ca")}`;
    await platform.succeed("first", "init", ca, "--addr=127.0.0.2");
    expect(platform.config("first").signer!.addr).toMatch(/^127\.0\.0\.2:/);
    expect(platform.certificate("first", "tls/server.pem").subjectAltName).toContain("127.0.0.2");
    expect(platform.read("first", "tls/signers.json")).toContain("127.0.0.2");
  });

  test("a copy of a worker or a signer cannot boot under another name", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL);
    await platform.join("w", token);
    const flags = ["--name=copy", "--addr=127.0.0.3"];
    const failure = { code: 2, stderr: expect.stringContaining("if it is a copy, delete") };
    expect(await platform.run("w", "join", token, ...flags)).toMatchObject(failure);
    const ca = `--ca=${platform.path("first", "ca")}`;
    expect(await platform.run("first", "init", ca, ...flags)).toMatchObject(failure);
    expect(recordOf(platform, "w").cluster.address).toBe("127.0.0.1:8787");
  });

  test("a new host's bootstrap list omits the ephemeral members that are down, but not those that are starting", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL);
    await platform.join("gone", token, "--addr=127.0.0.2");
    await platform.join("live", token, "--addr=127.0.0.3");
    platform.running.add("live");
    platform.addresses.set("live", "127.0.0.3:8787");
    platform.running.add("gone");
    await platform.signer("first").census!.refresh();
    platform.running.delete("gone");
    await platform.signer("first").census!.refresh();
    await platform.join("new", token, "--addr=127.0.0.4");
    expect(platform.config("new").gossip.bootstrap).toEqual(["127.0.0.3:8787", "127.0.0.1:8787"]);
    await platform.join("next", token, "--addr=127.0.0.5");
    expect(platform.config("next").gossip.bootstrap).toContain("127.0.0.4:8787");
  });

  test("a signer that is a live member omits an ephemeral member that no survey has found up", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL);
    await platform.join("brief", token, "--addr=127.0.0.2");
    platform.running.add("first");
    platform.addresses.set("first", "127.0.0.1:8787");
    platform.ownBootstrap.push("127.0.0.1:8787");
    await platform.signer("first").census!.refresh();
    await platform.join("new", token, "--addr=127.0.0.3");
    expect(platform.config("new").gossip.bootstrap).toEqual(["127.0.0.1:8787"]);
  });

  test("a host cannot join with another IP version than the members use", async () => {
    await using platform = await Platform.create();
    const { stderr } = await platform.join("w", await platform.token("--addr=2001:db8::2"));
    expect(stderr).toContain("is IPv6, but the members use IPv4");
  });
});

describe("names", () => {
  test("a name passes on only in its region, after the grace period, and with a suitable token", async () => {
    await using platform = await Platform.create();
    const token = await platform.token(...EPHEMERAL);
    await platform.join("w", token);
    const errorOf = async (text: string) =>
      (await platform.run("x", "join", text, "--name=w", NOW)).stderr;
    platform.running.add("w");
    expect(await errorOf(token)).toContain("is running");
    platform.running.delete("w");
    expect(await errorOf(token)).toContain("once it has been down");
    platform.clockOffsetMs = GRACE_MS;
    expect(await errorOf(await platform.token(...EPHEMERAL))).toContain("use its reusable token");
    expect(await errorOf(await platform.token("--name=w", "--region=fra"))).toContain("region ams");
    await platform.succeed("x", "join", token, "--name=w");
    expect(recordOf(platform, "x").replaces).toBe(recordOf(platform, "w").id);
    const [ban] = new RemovalStore(platform.path("x", "state")).all;
    expect([ban?.keys, isTakeover(ban!)]).toEqual([[recordOf(platform, "w").id], true]);
    expect((await platform.run("w", "tls", "renew")).stderr).toContain("has taken the name");

    expect((await platform.join("w", token, NOW)).stderr).toContain("once it has been down");
    platform.clockOffsetMs = 2 * GRACE_MS;
    expect((await platform.join("w", token)).stdout).toContain("with new keys");
    expect(recordOf(platform, "w").replaces).toBe(recordOf(platform, "x").id);
  });

  test("a restricted host's name passes on only with a token for that name", async () => {
    await using platform = await Platform.create();
    const pool = await platform.token(...EPHEMERAL, "--role=restricted", "--pool=web");
    await platform.join("a", pool);
    const { name } = recordOf(platform, "a");
    const named = await platform.token("--role=restricted", `--name=${name}`);
    await platform.join("c", named);
    platform.clockOffsetMs = GRACE_MS;
    await platform.succeed("b", "join", pool, `--name=${name}`);
    expect(recordOf(platform, "b").name).not.toBe(name);
    await platform.succeed("c", "join", named);
    expect(recordOf(platform, "c").name).toBe(name);
  });
});

describe("the signer's records", () => {
  test("the signer deletes the records of expired and long-removed hosts, and an expired host can return", async () => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    const token = await platform.token(...EPHEMERAL);
    for (const host of ["gone", "owner", "live"])
      await platform.join(host, token, ...(await freePortFlags()));
    for (const host of ["lasting", "removed"]) await platform.addOnFreePorts(host);
    const signer = platform.signer("first");
    await signer.hosts.remove(recordOf(platform, "removed").id);
    platform.running.add("live");
    platform.owners.add("owner");
    const namesAfter = async (offsetMs: number) => {
      platform.clockOffsetMs = offsetMs;
      await signer.census!.refresh();
      await new Sweeper(signer).sweep(Date.now() + offsetMs);
      return (await signer.hosts.list()).hosts.map(({ name }) => name).join(" ");
    };
    expect(await namesAfter(0)).toBe("first gone owner live lasting removed");
    expect(await namesAfter(600_000)).toBe("first owner live lasting removed");
    expect(await namesAfter(402 * DAY_MS)).toBe("first owner live lasting");
    platform.clockOffsetMs = 0;
    await platform.succeed("gone", "join", token);
    expect(await namesAfter(0)).toContain("gone");
  });

  test("the signer keeps the record of a host that needs longer to start than its expiry time", async () => {
    await using platform = await Platform.create();
    const token = await platform.token("--reusable", "--ephemeral=15s");
    for (const host of ["slow", "gone"]) await platform.join(host, token);
    const signer = platform.signer("first");
    const namesAfter = async (offsetMs: number) => {
      platform.clockOffsetMs = offsetMs;
      await signer.census!.refresh();
      await new Sweeper(signer).sweep(Date.now() + offsetMs);
      return (await signer.hosts.list()).hosts.map(({ name }) => name).join(" ");
    };
    platform.running.add("gone");
    await namesAfter(0);
    platform.running.delete("gone");
    await namesAfter(0);
    expect(await namesAfter(15_000)).toBe("first slow");
    expect(await namesAfter(120_000)).toBe("first");
  });

  test("a survey rebuilds a deleted record, although it has fetched that name before", async () => {
    await using platform = await Platform.create();
    await runWithoutRecord(platform, await platform.token(...EPHEMERAL));
    const { census, hosts } = platform.signer("first");
    await census!.refresh();
    expect(await hosts.find(recordOf(platform, "w").id)).not.toBeNull();
  });

  test("a signer that lacks a host's record passes its name on only to the same token", async () => {
    await using platform = await Platform.create();
    const [token, other] = [await platform.token(...EPHEMERAL), await platform.token(...EPHEMERAL)];
    await runWithoutRecord(platform, token);
    const errorOf = async (text: string) =>
      (await platform.run("x", "join", text, "--name=w", NOW)).stderr;
    expect(await errorOf(token)).toContain("is running");
    await platform.signer("first").hosts.forget(recordOf(platform, "w").id);
    expect(await errorOf(other)).toContain("use its reusable token");
    platform.running.delete("w");
    expect(await errorOf(token)).toContain("once it has been down");
    platform.clockOffsetMs = GRACE_MS;
    await platform.succeed("x", "join", token, "--name=w");
  });

  test("a rolled-back signer renews a later host, also if its certificates are from 0.3", async () => {
    await using platform = await Platform.create();
    for (const host of ["new", "old"])
      await platform.join(host, await platform.token(), "--addr=127.0.0.2");
    const authority = {
      certificatePem: platform.read("first", "ca/ca.pem"),
      keyPem: platform.read("first", "ca/ca.key"),
    };
    const { publicKey } = platform.certificate("old", "tls/client.pem");
    const uri = { type: "url", value: "urn:patina:worker:ams:old" } as const;
    for (const usage of ["server", "client"] as const) {
      const names = usage === "server" ? [{ type: "ip", value: "127.0.0.2" } as const, uri] : [uri];
      const pem = await certifyKey(authority, publicKey, { nowMs: Date.now(), usage, names });
      fs.writeFileSync(platform.path("old", `tls/${usage}.pem`), pem);
    }
    fs.rmSync(platform.path("first", "ca/hosts"), { recursive: true });
    await platform.startSigner("first");
    for (const name of ["new", "old"]) {
      await platform.succeed(name, "tls", "renew");
      const cluster = { address: "127.0.0.2:8787" };
      expect(recordOf(platform, name)).toMatchObject({ name, role: "worker", cluster });
    }
  });
});

function recordOf(platform: Platform, host: string) {
  return ownRecordOf(platform.certificate(host, "tls/client.pem"))!;
}

/** Joins the host `w`, and deletes its record after the signer has fetched its row and identity. */
async function runWithoutRecord(platform: Platform, token: string): Promise<void> {
  await platform.join("w", token);
  platform.running.add("w");
  platform.identities.push(identityTextOf(platform.certificate("w", "tls/client.pem"))!);
  await platform.startSigner("first");
  const { census, hosts } = platform.signer("first");
  await census!.ready();
  await census!.refresh();
  await hosts.forget(recordOf(platform, "w").id);
}

/** Replaces the first signer with the host `new`, and returns the `--signer` flag for it. */
async function restoreSigner(platform: Platform): Promise<string> {
  const keys = platform.path("keys", "");
  fs.mkdirSync(keys, { recursive: true });
  for (const file of ["ca.pem", "ca.key"])
    fs.copyFileSync(platform.path("first", `ca/${file}`), `${keys}/${file}`);
  await platform.stopSigner("first");
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const flags = ["--region=ams", "--name=new", "--addr=127.0.0.1", `--set=signer.addr=${address}`];
  await platform.succeed("new", "init", `--ca=${keys}`, ...flags);
  await platform.startSigner("new");
  return `--signer=${address}`;
}
