/** Joins, renews and removes restricted hosts, with signers that run inside the test process. */
import { X509Certificate } from "node:crypto";
import { readdirSync, rmSync } from "node:fs";
import { expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { renewCertificates } from "#proxy/control/hosts/enrollment/host/renewal.ts";
import { HOST_POLICIES, verifyHost } from "#proxy/tls/host-verifier.ts";
import { claimedIdentityOf } from "#proxy/tls/restricted-claim.ts";
import { knownMembers } from "#proxy/control/hosts/enrollment/host/restricted-renewal.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import {
  certifyKey,
  createCertificateAuthority,
} from "#replica/driver/certificates/certificates.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";

const RESTRICTED = "--role=restricted";

test("a restricted host gets its name, region and pool from the token, and receives no secret", async () => {
  await using platform = await Platform.create();
  const token = await platform.token(RESTRICTED, "--name=r1", "--pool=blue", "--region=fra");
  const joined = await platform.run("r", "join", token, "--name=first");
  expect(joined).toMatchObject({ code: 0, stderr: expect.stringContaining("--name was ignored") });
  expect(verify(platform, "r")).toMatchObject({
    value: { name: "r1", region: "fra", pool: "blue", ip: "127.0.0.1" },
  });
  const files = readdirSync(platform.path("r", ""), { recursive: true }).map(String);
  expect(files.toSorted()).toEqual(["tls", "tls/ca.pem", "tls/client.pem", "tls/host.key"]);
  expect(platform.config("r")).toMatchObject({
    gossip: { standalone: true },
    uplink: { members: [platform.config("first").gossip.addr] },
  });
  expect(await platform.succeed("first", "hosts", "list")).toMatch(
    /^r1 +restricted +fra +127\.0\.0\.1 +joined +blue$/m,
  );
  await platform.succeed(
    "w",
    "join",
    await platform.token(),
    "--name=w",
    "--set=gossip.addr=127.0.0.1:9",
  );
  await platform.add("x");
  expect(platform.config("x").gossip.bootstrap).toEqual(["127.0.0.1:8787", "127.0.0.1:9"]);
});

test("an outbound-only host is certified without an address, also after a repeated join", async () => {
  await using platform = await Platform.create();
  const token = await platform.token("--outbound-only", "--name=home");
  expect((await platform.run("r", "join", token, "--addr=127.0.0.1")).stderr).toContain(
    "omit --addr",
  );
  for (const text of ["Joined as", "already joined"]) {
    expect(await platform.succeed("r", "join", token)).toMatch(
      new RegExp(`${text}.* in outbound-only mode`),
    );
    expect(verify(platform, "r")).toMatchObject({ value: { name: "home", ip: "0.0.0.0" } });
  }
  expect(platform.config("r")).toMatchObject({
    uplink: { outbound_only: true },
    relay: { mode: "on" },
  });
  expect(await platform.succeed("first", "hosts", "list")).toMatch(
    /^home +restricted +ams +outbound-only/m,
  );
  const ordinary = await platform.token(RESTRICTED, "--name=home");
  expect((await platform.run("r", "join", ordinary)).stderr).toContain("to convert the host");
});

test("join-token create leaves no token behind if its flags conflict or the grant cannot be written", async () => {
  await using platform = await Platform.createPlain(...(await freePortFlags()));
  const before = await platform.succeed("first", "join-token", "list");
  for (const flag of ["--role=edge", "--addr=127.0.0.1", "--app=shop"]) {
    const outcome = await platform.run(
      "first",
      "join-token",
      "create",
      "--outbound-only",
      "--name=home",
      flag,
    );
    expect(outcome.code, flag).not.toBe(0);
  }
  expect(await platform.succeed("first", "join-token", "list")).toBe(before);
});

test("a restricted host cannot choose its name or get that of another host", async () => {
  await using platform = await Platform.create();
  for (const flags of [[RESTRICTED], ["--pool=blue"]]) {
    expect((await platform.run("first", "join-token", "create", ...flags)).code).not.toBe(0);
  }
  const taken = await platform.join("r", await platform.token(RESTRICTED, "--name=first"));
  expect(taken.stderr).toContain("a host named first has already joined");
  const reusable = await platform.token(RESTRICTED, "--pool=blue", "--reusable");
  for (const host of ["a", "b"]) {
    await platform.join(host, reusable);
    expect(platform.config(host).replica.node).toMatch(/^blue-[0-9a-f]{8}$/);
  }
});

test("a member rejects a restricted host's certificate that is altered, copied to another key or expired", async () => {
  await using platform = await Platform.create();
  await platform.add("r", RESTRICTED, "--name=r", "--pool=blue");
  const own = platform.certificate("r", "tls/client.pem");
  const authorities = certificatesIn(platform.path("first", "tls/ca.pem"));
  const issuer = await createCertificateAuthority({ nowMs: Date.now() });
  const uri = own.subjectAltName!.replace("URI:", "");
  const isAccepted = async (value: string, key = own.publicKey, validityDays = 90) => {
    const nowMs = own.validToDate.getTime() - 90 * DAY_MS;
    const names = [{ type: "url", value }] as const;
    const pem = await certifyKey(issuer, key, { nowMs, validityDays, usage: "client", names });
    return verifyRestrictedCertificate(new X509Certificate(pem), authorities, Date.now()).ok;
  };
  expect(await isAccepted(uri)).toBe(true);
  const ip = (text: string): string => Buffer.from(text).toString("base64url");
  const changes = [
    [":r:", ":s:"],
    [":blue:", ":red:"],
    [":ams:", ":fra:"],
    [ip("127.0.0.1"), ip("127.0.0.2")],
  ] as const;
  for (const [from, to] of changes) expect(await isAccepted(uri.replace(from, to)), to).toBe(false);
  expect(await isAccepted(uri, authorities[0]!.publicKey)).toBe(false);
  expect(await isAccepted(uri, own.publicKey, 900)).toBe(false);
  expect(verify(platform, "r", Date.now() + 91 * DAY_MS)).toMatchObject({ ok: false });
  expect(verify(platform, "first")).toMatchObject({ ok: false });
});

test("a restricted host renews through a CA rotation and at a second signer, until it is removed", async () => {
  await using platform = await Platform.createPlain(...(await freePortFlags()));
  await platform.add("r", RESTRICTED, "--name=r");
  const renew = (host: string) =>
    renewCertificates(
      { ...platform.config(host), stateFolder: platform.path(host, "state") },
      { nowMs: Date.now() },
    );
  expect((await renew("r")).replaced).toEqual([]);
  const before = platform.certificate("r", "tls/client.pem");
  const ca = platform.path("first", "ca");
  for (const step of ["begin", "end", "delete"]) {
    if (step !== "delete") await platform.succeed("first", "tls", "rotate", step, "--ca", ca);
    else for (const file of ["former.pem", "former.key"]) rmSync(`${ca}/${file}`);
    for (const host of ["first", "r"]) await renew(host);
    expect(verify(platform, "r"), step).toMatchObject({ ok: true });
  }
  const authorities = certificatesIn(platform.path("first", "tls/ca.pem"));
  expect(verifyRestrictedCertificate(before, authorities, Date.now()).ok).toBe(false);

  await platform.addOnFreePorts("second");
  await platform.addSigner("second");
  await platform.add("late", RESTRICTED, "--name=late");
  await platform.succeed("late", "tls", "renew");
  await renew("r");
  expect(await knownMembers(platform.config("r").uplink!)).toHaveLength(2);
  await platform.succeed("first", "hosts", "remove", "r");
  await platform.stopSigner("first");
  await platform.succeed("late", "tls", "renew");
  expect((await platform.run("r", "tls", "renew")).stderr).toContain("r has been removed");
});

test("with a cluster per region, only members of a restricted host's region accept its certificate", async () => {
  await using platform = await Platform.create("--cluster-per-region");
  const token = await platform.token(RESTRICTED, "--name=r", "--region=fra", "--new-region");
  expect((await platform.join("r", token)).stderr).toContain("join an edge there first");
  await platform.addOnFreePorts("far", "--role=edge", "--region=fra");
  expect(await platform.join("r", token)).toMatchObject({ code: 0 });
  expect(platform.config("r").uplink?.members).toEqual([platform.config("far").gossip.addr]);
  const isAcceptedBy = (host: string, file: string): boolean => {
    const own = platform.certificate("r", "tls/client.pem");
    return verifyRestrictedCertificate(own, certificatesIn(platform.path(host, file)), Date.now())
      .ok;
  };
  expect(isAcceptedBy("far", "tls/ca.pem")).toBe(true);
  expect(isAcceptedBy("far", "tls/global/ca.pem")).toBe(false);
  expect(isAcceptedBy("first", "tls/ca.pem")).toBe(false);
});

function verifyRestrictedCertificate(
  certificate: X509Certificate,
  authorities: readonly X509Certificate[],
  nowMs: number,
) {
  const evidence = { authorities, isRemoved: () => false, isSuperseded: () => false };
  const host = verifyHost(certificate, HOST_POLICIES.uplinkHost, evidence, nowMs);
  return host.ok ? { ok: true, value: claimedIdentityOf(certificate) } : host;
}

function verify(platform: Platform, host: string, nowMs = Date.now()) {
  const authorities = certificatesIn(platform.path("first", "tls/ca.pem"));
  return verifyRestrictedCertificate(
    platform.certificate(host, "tls/client.pem"),
    authorities,
    nowMs,
  );
}
