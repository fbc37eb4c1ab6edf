import { execFileSync } from "node:child_process";
import { createPrivateKey } from "node:crypto";
import { once } from "node:events";
import * as fs from "node:fs";
import { createServer } from "node:https";
import { connect } from "node:net";
import { describe, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { decodeToken, encodeToken } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { hostList, joinGrant, renewal } from "#proxy/control/hosts/enrollment/protocol.ts";
import { attemptRenewal } from "#proxy/control/hosts/enrollment/enrollment.ts";
import { callSigner } from "#proxy/control/hosts/enrollment/signer-client.ts";
import {
  createSigningRequest,
  issueClientCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { isInstalled } from "../../peers/http2/real-clients.ts";
import { privatePem, publicPem, readEdgeKeys } from "#proxy/certificates/edge-keys.ts";

describe("patina init", () => {
  test("init writes a valid config, and files that only their owner can read", async () => {
    await using platform = await Platform.create();
    expect(platform.config("first")).toMatchObject({
      replica: { node: "first", region: "ams" },
      gossip: { addr: "127.0.0.1:8787", standalone: false },
      signer: { allow_join: true },
    });
    for (const file of filesIn(platform.path("first", ".."))) {
      expect(fs.statSync(file).mode & 0o077, file).toBe(0);
    }
  });

  test("init does not overwrite an existing cluster, even if its config is missing", async () => {
    await using platform = await Platform.create();
    const key = platform.read("first", "ca/ca.key");
    expect((await platform.run("first", "init")).stderr).toContain("patina.toml already exists");
    fs.rmSync(platform.path("first", "../patina.toml"));
    expect((await platform.run("first", "init")).stderr).toContain("/ca already exists");
    expect(platform.read("first", "ca/ca.key")).toBe(key);
  });

  test.each([
    [["--addr", "0.0.0.0"], "--addr 0.0.0.0"],
    [["--addr", "127.0.0.1:8787"], "without a port"],
    [["--region", "../x"], "--region ../x"],
    [["--set", "proxy.htp=1"], "proxy.htp"],
    [["--set", "gossip.addr=127.0.0.1:0"], "an IP address and a port"],
  ])("init rejects %j and leaves no file behind", async (flags, message) => {
    await using platform = new Platform();
    fs.mkdirSync(platform.path("a", ".."));
    const { code, stderr } = await platform.run("a", "init", ...flags);
    expect([code, stderr]).toEqual([EXIT.config, expect.stringContaining(message)]);
    expect(filesIn(platform.path("a", ".."))).toEqual([]);
  });
});

describe("patina join", () => {
  test("a joining host gets the token's role and region, the cluster's settings, and certificates for its own key", async () => {
    await using platform = await Platform.create();
    const token = await platform.token("--region", "FRA");
    const { stdout } = await platform.join("w", token, "--addr", "127.0.0.2");
    expect(stdout).toContain("patina agent");
    expect(platform.config("w")).toMatchObject({
      replica: { node: "w", region: "fra" },
      gossip: { addr: "127.0.0.2:8787", bootstrap: ["127.0.0.1:8787"], cluster_id: 7 },
    });
    expect(platform.config("w").signer).toBeUndefined();
    const server = platform.certificate("w", "tls/server.pem");
    expect(server.subjectAltName).toBe("IP Address:127.0.0.2, URI:urn:patina:worker:fra:w");
    expect(server.checkPrivateKey(createPrivateKey(platform.read("w", "tls/host.key")))).toBe(true);
    expect(server.verify(platform.certificate("first", "ca/ca.pem").publicKey)).toBe(true);
  });

  test("a join leaves neither the token's secret nor the host's key on the certificate signer", async () => {
    await using platform = await Platform.create();
    const token = await platform.token();
    await platform.join("w", token);
    const stored = filesIn(platform.path("first", "..")).map((file) =>
      fs.readFileSync(file, "utf8"),
    );
    const all = stored.join("") + JSON.stringify(platform.lines);
    expect(all).not.toContain(decodeToken(token)!.secret);
    expect(all).not.toContain(platform.read("w", "tls/host.key").split("\n")[2]);
  });

  test("a joining host uses the name and address that the token specifies", async () => {
    await using platform = await Platform.create();
    await platform.join("w", await platform.token("--name", "fixed", "--addr", "192.0.2.9"));
    expect(platform.config("w")).toMatchObject({
      replica: { node: "fixed" },
      gossip: { addr: "127.0.0.1:8787", external_addr: "192.0.2.9:8787" },
    });
  });

  test("a single-use token admits one of several concurrent hosts, and none after a restart", async () => {
    await using platform = await Platform.create();
    const token = await platform.token();
    const outcomes = await Promise.all(["a", "b", "c"].map((host) => platform.join(host, token)));
    expect(outcomes.filter(({ code }) => code === 0)).toHaveLength(1);
    await platform.startSigner("first");
    expect((await platform.join("d", token)).stderr).toContain("has already been used");
  });

  test("a join can be repeated with a single-use token after it failed on the joining host", async () => {
    await using platform = await Platform.create();
    const token = await platform.token();
    expect((await platform.join("w", token, "--set", "log.level=loud")).code).toBe(EXIT.config);
    expect((await platform.join("w", token)).code).toBe(0);
    expect(fs.readdirSync(platform.path("w", ""))).toEqual(["tls"]);
  });

  test("a reusable token admits several hosts, but not two with the same name", async () => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    const token = await platform.token("--reusable");
    expect([
      (await platform.join("a", token)).code,
      (await platform.join("b", token, ...(await freePortFlags()))).code,
    ]).toEqual([0, 0]);
    expect((await platform.run("c", "join", token, "--name", "a")).stderr).toContain(
      "already joined",
    );
    expect(await platform.succeed("first", "hosts", "remove", "a")).toContain("join-token revoke");
    await platform.succeed("c", "join", token, "--name", "a");
  });

  test("join rejects an expired, revoked, altered or truncated token", async () => {
    await using platform = await Platform.create();
    const token = await platform.token("--ttl", "10m");
    const contents = decodeToken(token)!;
    const errorOf = async (text: string) => (await platform.join("w", text)).stderr;
    expect(await errorOf(token.slice(0, -2))).toContain("incomplete or mistyped");
    expect(await errorOf(encodeToken({ ...contents, secret: "0".repeat(48) }))).toContain(
      "unknown",
    );
    platform.clockOffsetMs = 600_000;
    expect(await errorOf(token)).toContain("expired at");
    platform.clockOffsetMs = 0;
    expect(await platform.succeed("first", "join-token", "list")).toContain(contents.id);
    await platform.succeed("first", "join-token", "revoke", contents.id);
    expect(await errorOf(token)).toContain("was revoked");
    expect(fs.existsSync(platform.path("w", "tls"))).toBe(false);
  });

  test("a join is rejected once signer.allow_join is removed, while certificate renewal continues", async () => {
    await using platform = await Platform.create();
    const token = await platform.token();
    const config = platform.read("first", "../patina.toml").replace("\nallow_join = true", "");
    fs.writeFileSync(platform.path("first", "../patina.toml"), config);
    await platform.startSigner("first");
    expect((await platform.join("w", token)).stderr).toContain("joining is disabled");
    await platform.succeed("first", "tls", "renew");
  });

  test.each([
    ["a member's certificate", "member", "does not match certificate"],
    ["a certificate from another CA", "other", "not the one that the join token pins"],
  ])("join does not send the token to a server with %s", async (_title, kind, message) => {
    await using platform = await Platform.create();
    await using other = await Platform.create();
    const token = await platform.token();
    const owner = kind === "member" ? platform : other;
    const cert = owner.read("first", "tls/server.pem") + owner.read("first", "tls/ca.pem");
    let requests = 0;
    await using server = createServer(
      { cert, key: owner.read("first", "tls/host.key") },
      (_, response) => {
        requests += 1;
        response.end();
      },
    );
    await platform.stopSigner("first");
    await once(server.listen(splitHostPort(decodeToken(token)!.signer)), "listening");
    expect((await platform.join("w", token)).stderr).toContain(message);
    expect(requests).toBe(0);
  });

  test("only hosts that join as edges receive the edge secrets", async () => {
    await using platform = await Platform.create();
    fs.mkdirSync(platform.path("first", "ca/edge-secrets"), { recursive: true });
    fs.writeFileSync(platform.path("first", "ca/edge-secrets/shared.key"), "secret");
    await platform.add("e", "--role", "edge");
    await platform.add("w");
    expect(platform.read("e", "edge-secrets/shared.key")).toBe("secret");
    expect(fs.readdirSync(platform.path("w", ""))).toEqual(["tls"]);
    const edgeKeys = readEdgeKeys(platform.path("e", "edge-secrets/edge.key"));
    expect(platform.read("first", "edge-secrets/edge.key")).toBe(privatePem(edgeKeys));
    expect(platform.read("w", "tls/edge.key.pub")).toBe(publicPem(edgeKeys));
  });
});

describe("with a cluster per region", () => {
  test("each region has its own CA and members, and only edges get global certificates", async () => {
    await using platform = await Platform.create("--cluster-per-region");
    const unknown = await platform.run("first", "join-token", "create", "--region", "fra");
    expect(unknown.stderr).toContain("--new-region");
    const token = await platform.token("--role", "edge", "--region", "fra", "--new-region");
    await platform.join("e", token, "--addr", "127.0.0.2");
    await platform.add("w", "--region", "fra");
    expect(platform.read("w", "tls/ca.pem")).toBe(platform.read("e", "tls/ca.pem"));
    expect(platform.read("w", "tls/ca.pem")).not.toBe(platform.read("first", "tls/ca.pem"));
    expect(platform.read("e", "tls/global/ca.pem")).toBe(
      platform.read("first", "tls/global/ca.pem"),
    );
    expect(platform.config("e")).toMatchObject({
      gossip: { bootstrap: [], cluster_id: 0 },
      global: { gossip: { bootstrap: ["127.0.0.1:8788"] } },
    });
    expect(platform.config("w").gossip.bootstrap).toEqual(["127.0.0.2:8787"]);
    expect(platform.config("w").global).toBeUndefined();
    expect(fs.existsSync(platform.path("w", "tls/global"))).toBe(false);
    const renewed = await callSigner(connectionOf(platform, "w"), {
      ...RENEW,
      body: { role: "edge" },
    });
    expect(renewed.global).toBeNull();
    expect(await platform.succeed("e", "tls", "renew")).toContain("tls/global/server.pem");
  });
});

describe("the signer", () => {
  test.runIf(isInstalled("openssl"))(
    "the signer ignores the names and extensions in a signing request (needs openssl)",
    async () => {
      await using platform = await Platform.create();
      const openssl = (...args: string[]) =>
        execFileSync("openssl", args, { encoding: "utf8", stdio: "pipe" });
      const request = (curve: string) =>
        openssl(
          ...`req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:${curve} -subj /CN=other`.split(
            " ",
          ),
          ..."-addext subjectAltName=DNS:other.test,IP:192.0.2.7 -addext basicConstraints=CA:TRUE".split(
            " ",
          ),
          "-keyout",
          platform.path("first", "request.key"),
        );
      await expect(joinWith(platform, request("P-384"))).rejects.toThrow("not a P-256 key");
      const file = platform.path("first", "issued.pem");
      fs.writeFileSync(file, (await joinWith(platform, request("P-256"))).cluster.server);
      expect(platform.certificate("first", "issued.pem")).toMatchObject({
        ca: false,
        subject: "CN=r.u.local",
        subjectAltName: "IP Address:127.0.0.1, URI:urn:patina:worker:ams:w",
      });
      const ca = platform.path("first", "ca/ca.pem");
      expect(
        openssl("verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", ca, file),
      ).toContain("OK");
    },
  );

  test("the signer rejects a signing request that is damaged, wrongly signed or too large", async () => {
    await using platform = await Platform.create();
    const { requestPem } = await createSigningRequest();
    const der = Buffer.from(requestPem.replaceAll(/-----.*-----/g, ""), "base64");
    der[der.length - 1]! ^= 1;
    await expect(joinWith(platform, der.toString("base64"))).rejects.toThrow(
      "signature does not match",
    );
    await expect(joinWith(platform, "nonsense")).rejects.toThrow("signing request is invalid");
    await expect(joinWith(platform, "a".repeat(3_000))).rejects.toThrow("malformed");
    await expect(joinWith(platform, "a".repeat(5_000))).rejects.toThrow("larger than 8192 bytes");
  });

  test("the signer renews certificates only for joined hosts, and exchanges host records only with other signers", async () => {
    await using platform = await Platform.create();
    const { client, ...anonymous } = connectionOf(platform, "first");
    const authority = {
      certificatePem: platform.read("first", "ca/ca.pem"),
      keyPem: platform.read("first", "ca/ca.key"),
    };
    const manual = await issueClientCertificate(authority, { nowMs: Date.now() });
    await expect(callSigner(anonymous, RENEW)).rejects.toThrow("known host");
    await expect(callSigner({ ...anonymous, client: manual }, RENEW)).rejects.toThrow("known host");
    const exchange = { path: "/v1/hosts", body: { hosts: [], removed: [] }, response: hostList };
    await expect(callSigner(anonymous, exchange)).rejects.toThrow("signing host");
    await expect(callSigner({ ...anonymous, client }, exchange)).rejects.toThrow("signing host");
  });

  test("the signer closes a connection that sends nothing", async () => {
    await using platform = await Platform.create();
    await platform.startSigner("first", { connectionMs: 20 });
    const socket = connect(splitHostPort(platform.config("first").signer!.addr)).resume();
    await expect(once(socket, "end")).resolves.toEqual([]);
  });

  test("the signer reports a damaged host record instead of accepting its token again", async () => {
    await using platform = await Platform.create();
    const token = await platform.token();
    await platform.join("a", token);
    for (const file of filesIn(platform.path("first", "ca/hosts"))) fs.writeFileSync(file, "{");
    await platform.startSigner("first");
    expect((await platform.join("b", token)).stderr).toContain("the signer failed");
    expect(platform.lines.at(-1)).toMatchObject({ event: "signer-failed", level: "error" });
  });
});

describe("renewal", () => {
  test("renewal replaces the certificates after a third of their lifetime, and not before", async () => {
    await using platform = await Platform.create();
    const before = platform.read("first", "tls/server.pem");
    expect(await renewAt(platform, "first", 29)).toBe(true);
    expect(platform.read("first", "tls/server.pem")).toBe(before);
    expect(await renewAt(platform, "first", 31)).toBe(true);
    for (const file of ["tls/server.pem", "tls/client.pem"]) {
      const expiresAtMs = platform.certificate("first", file).validToDate.getTime();
      expect(Math.round((expiresAtMs - Date.now()) / DAY_MS)).toBe(121);
    }
  });

  test("a failed renewal is logged as a warning before the certificates are due, and as an alert afterwards", async () => {
    await using platform = await Platform.create();
    await platform.stopSigner("first");
    expect([await renewAt(platform, "first", 1), await renewAt(platform, "first", 31)]).toEqual([
      false,
      false,
    ]);
    expect(platform.lines).toMatchObject([
      { level: "warn", event: "signer-unreachable" },
      { level: "error", event: "certificate-renewal-failed" },
    ]);
  });

  test("renewal accepts a certificate for 30 days after its expiry", async () => {
    await using platform = await Platform.create();
    await platform.add("w");
    expect(await renewAt(platform, "w", 121)).toBe(false);
    expect(await renewAt(platform, "w", 119)).toBe(true);
  });

  test("renewal fails over to a signer that was added after the host joined", async () => {
    await using platform = await Platform.create();
    await platform.add("w");
    await platform.add("second");
    await platform.addSigner("second");
    await renewAt(platform, "w", 0);
    await platform.stopSigner("first");
    expect(await platform.succeed("w", "tls", "renew")).toContain(
      platform.config("second").signer!.addr,
    );
  });

  test("every signer denies renewal to a removed host, which raises an alert immediately", async () => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    await platform.addOnFreePorts("second");
    await platform.addSigner("second");
    await platform.add("w");
    await platform.succeed("first", "hosts", "remove", "w");
    expect(await platform.succeed("second", "hosts", "list")).toMatch(/^w .* removed$/m);
    for (const signer of ["first", "second"]) {
      const connection = {
        ...connectionOf(platform, "w"),
        address: platform.config(signer).signer!.addr,
      };
      await expect(callSigner(connection, RENEW)).rejects.toThrow("has been removed");
    }
    await renewAt(platform, "w", 0);
    expect(platform.lines.at(-1)).toMatchObject({
      level: "error",
      event: "certificate-renewal-failed",
    });
  });

  test("patina hosts remove fails if another signer has not received the removal", async () => {
    await using platform = await Platform.createPlain(...(await freePortFlags()));
    await platform.addOnFreePorts("second");
    await platform.addSigner("second");
    await platform.add("w");
    await platform.stopSigner("second");
    expect((await platform.run("first", "hosts", "remove", "w")).code).toBe(EXIT.unreachable);
    expect((await platform.run("w", "tls", "renew")).stderr).toContain("has been removed");
  });

  test("a second signer rejects a token that was copied with the CA directory", async () => {
    await using platform = await Platform.create();
    await platform.add("second");
    const contents = decodeToken(await platform.token())!;
    await platform.addSigner("second");
    const moved = encodeToken({ ...contents, signer: platform.config("second").signer!.addr });
    expect((await platform.join("w", moved)).stderr).toContain("unknown");
  });

  test("renewal follows a CA rotation on the signer, even if the host missed the rotation's first step", async () => {
    await using platform = await Platform.create();
    await platform.add("late");
    const rotate = (step: string) =>
      platform.succeed("first", "tls", "rotate", step, "--ca", platform.path("first", "ca"));
    const trustedBy = (host: string) => platform.read(host, "tls/ca.pem").split("BEGIN").length - 1;
    await rotate("begin");
    await renewAt(platform, "first", 0);
    expect(trustedBy("first")).toBe(2);
    await rotate("end");
    for (const host of ["first", "late"]) expect(await renewAt(platform, host, 0)).toBe(true);
    fs.rmSync(platform.path("first", "ca/former.pem"));
    const { publicKey } = platform.certificate("first", "ca/ca.pem");
    for (const host of ["first", "late"]) {
      expect(await renewAt(platform, host, 0)).toBe(true);
      expect(trustedBy(host)).toBe(1);
      expect(platform.certificate(host, "tls/server.pem").verify(publicKey)).toBe(true);
    }
  });
});

const RENEW = { path: "/v1/renew", body: {}, response: renewal };

async function renewAt(platform: Platform, host: string, days: number): Promise<boolean> {
  platform.clockOffsetMs = days * DAY_MS;
  const options = { log: platform.log, signal: new AbortController().signal };
  return await attemptRenewal(
    { ...platform.config(host), stateFolder: platform.path(host, "state") },
    {
      ...options,
      nowMs: Date.now() + days * DAY_MS,
    },
  );
}

function connectionOf(platform: Platform, host: string) {
  return {
    address: platform.config("first").signer!.addr,
    authority: platform.certificate(host, "tls/ca.pem"),
    client: {
      certificatePem: platform.read(host, "tls/client.pem"),
      keyPem: platform.read(host, "tls/host.key"),
    },
  };
}

async function joinWith(platform: Platform, signingRequest: string) {
  const key = { signingRequest, gossipPort: 8787 };
  const body = {
    token: decodeToken(await platform.token()),
    name: "w",
    role: "edge",
    cluster: key,
    global: key,
  };
  const { address, authority } = connectionOf(platform, "first");
  return await callSigner({ address, authority }, { path: "/v1/join", body, response: joinGrant });
}

function filesIn(directory: string): string[] {
  return fs
    .readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => `${parentPath}/${name}`);
}
