/** Readmits expired and removed hosts, with signers that run inside the test process. */
import { rmSync } from "node:fs";
import { expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";

const KINDS = {
  worker: ["--role=worker"],
  edge: ["--role=edge", "--region=fra"],
  restricted: ["--role=restricted", "--pool=blue"],
  "outbound-only": ["--role=restricted", "--outbound-only"],
};
const EACH_KIND = Object.entries(KINDS);

test.each(EACH_KIND)(
  "an expired %s host keeps its key with the token that the rejection describes, which works once",
  async (_kind, flags) => {
    await using platform = await Platform.create();
    const original = await platform.token(...flags, "--name=h");
    await platform.succeed("h", "join", original);
    const key = keyOf(platform, "h");
    await platform.expire("h", 130);
    expect((await platform.run("h", "tls", "renew")).stderr).toContain("more than 30 days ago");
    const rejected = await platform.run("h", "join", original);
    expect(rejected.code).not.toBe(0);
    const token = await platform.tokenFrom(rejected.stderr);
    expect(await platform.succeed("h", "join", token)).toContain("has new certificates");
    expect([keyOf(platform, "h"), isValid(platform, "h")]).toEqual([key, true]);
    await platform.succeed("h", "join", token);
    await platform.expire("h", 130);
    expect((await platform.run("h", "join", token)).code).not.toBe(0);
  },
);

test.each(EACH_KIND)(
  "a removed %s host gets new keys with the token that the rejection describes, and its former key stays rejected",
  async (_kind, flags) => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    const original = await platform.token(...flags, "--name=h", "--reusable");
    await platform.succeed("h", "join", original, ...(await freePortFlags()));
    const key = keyOf(platform, "h");
    await platform.expire("h", 130);
    await platform.succeed("first", "hosts", "remove", "h");
    const rejected = await platform.run("h", "join", original);
    expect(rejected.stderr).toContain("has been removed");
    const token = await platform.tokenFrom(rejected.stderr);
    expect(await platform.succeed("h", "join", token)).toContain("with new keys");
    await platform.succeed("h", "tls", "renew");
    expect(keyOf(platform, "h")).not.toBe(key);
    expect(await platform.signer("first").hosts.isRemoved(key)).toBe(true);
  },
);

test("a token for another name or role, an expired one or a revoked one does not readmit a host", async () => {
  await using platform = await Platform.create();
  await platform.add("w");
  await platform.expire("w", 130);
  const revoked = await platform.token("--name=w", "--reusable");
  await platform.succeed("first", "join-token", "revoke", revoked);
  const tokens = [revoked, await platform.token("--name=w", "--ttl=1h")];
  for (const flags of [[], ["--name=other"], ["--name=w", "--role=edge"], ["--reusable"]])
    tokens.push(await platform.token("--ttl=3d", ...flags));
  platform.clockOffsetMs = DAY_MS;
  for (const token of tokens) {
    const { code, stderr } = await platform.run("w", "join", token);
    expect([code, stderr]).toEqual([12, expect.stringContaining("--role worker --name w")]);
  }
  expect((await platform.run("w", "join", tokens[1]!)).stderr).toContain("the join token expired");
  expect(isValid(platform, "w")).toBe(false);
  await platform.stopSigner("first");
  expect(await platform.succeed("w", "join", revoked)).toContain("has already joined");
});

test("an autoscaled host is readmitted at boot by the reusable token with which it joined", async () => {
  await using platform = await Platform.create();
  const token = await platform.token("--role=restricted", "--pool=blue", "--reusable");
  await platform.succeed("r", "join", token);
  await platform.expire("r", 130);
  await platform.succeed("r", "join", token);
  expect(isValid(platform, "r")).toBe(true);
});

test("a host gets new keys if a removal of its key could have expired", async () => {
  await using platform = await Platform.createPlain(...(await freePortFlags()));
  await platform.addOnFreePorts("w");
  const key = keyOf(platform, "w");
  await platform.expire("w", 401);
  const token = await platform.token("--name=w");
  expect(await platform.succeed("w", "join", token)).toContain("with new keys");
  expect(await platform.signer("first").hosts.isRemoved(key)).toBe(true);
  const listed = await platform.succeed("first", "hosts", "list");
  expect(listed.match(/^w .*/gm)).toEqual([expect.stringContaining("joined")]);
  const records = await platform.succeed("first", "hosts", "list", "--json");
  expect(records.match(/"name": ?"w"/g)).toHaveLength(2);
});

test("a readmission that the cluster postpones removes nothing, and works later with the same token", async () => {
  await using platform = await Platform.createPlain(...(await freePortFlags()));
  await platform.addOnFreePorts("r", "--role=restricted", "--name=r");
  const key = keyOf(platform, "r");
  await platform.expire("r", 500);
  const token = await platform.token("--role=restricted", "--name=r");
  platform.restrictedObstacle = "not now";
  const { code, stderr } = await platform.run("r", "join", token);
  expect([code, stderr]).toEqual([12, expect.stringContaining("not now")]);
  expect(await platform.signer("first").hosts.isRemoved(key)).toBe(false);
  platform.restrictedObstacle = null;
  expect(await platform.succeed("r", "join", token)).toContain("with new keys");
  expect(await platform.signer("first").hosts.isRemoved(key)).toBe(true);
});

test("a signer certifies its own expired host, whether or not it runs, until that host is removed", async () => {
  await using platform = await Platform.createPlain(
    "--cluster-per-region",
    ...(await freePortFlags()),
  );
  const init = ["init", "--ca", platform.path("first", "ca")];
  for (const command of [["tls", "renew"], init]) {
    await platform.expire("first", 500);
    await platform.succeed("first", ...command);
    expect(isValid(platform, "first"), command[0]).toBe(true);
    expect(isValid(platform, "first", "tls/global/client.pem"), command[0]).toBe(true);
  }
  await platform.expire("first", 130);
  await platform.succeed("first", "hosts", "remove", "first");
  for (const command of [["tls", "renew"], init])
    expect((await platform.run("first", ...command)).stderr).toContain("has been removed");
});

test("a host that has missed a rotation of a region's CA joins again with the steps that the commands print", async () => {
  await using platform = await Platform.createPlain(
    "--cluster-per-region",
    ...(await freePortFlags()),
  );
  await platform.addOnFreePorts("w");
  const rotate = (step: string, ca: string) => platform.run("first", "tls", "rotate", step, ca);
  const { stderr } = await rotate("begin", `--ca=${platform.path("first", "ca")}`);
  const [, ca = ""] = /--ca (\S+regions\/ams)/.exec(stderr) ?? [];
  for (const step of ["begin", "end"]) expect((await rotate(step, `--ca=${ca}`)).code).toBe(0);
  for (const file of ["former.pem", "former.key"]) rmSync(`${ca}/${file}`);
  const token = await platform.token("--name=w");
  expect((await platform.run("w", "join", token)).stderr).toContain("missed a rotation of the CA");
  for (const path of ["../patina.toml", "tls"])
    rmSync(platform.path("w", path), { recursive: true });
  // The signer's first survey finds the host down, which starts the grace period for its name.
  await platform.signer("first").census!.refresh();
  platform.clockOffsetMs = platform.config("first").signer!.name_grace_ms;
  await platform.succeed("w", "join", token);
  await platform.succeed("w", "tls", "renew");
});

function keyOf(platform: Platform, host: string): string {
  return pinOf(platform.certificate(host, "tls/client.pem").publicKey);
}

function isValid(platform: Platform, host: string, file = "tls/client.pem"): boolean {
  return platform.certificate(host, file).validToDate.getTime() > Date.now();
}
