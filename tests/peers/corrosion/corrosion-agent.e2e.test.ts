/**
 * Tests `patina agent` with unmodified Corrosion config files.
 *
 * Two agents bind to all interfaces, use TLS without client certificates and serve an
 * unauthenticated API on several addresses. One of them gets settings from environment variables.
 * Two more agents use `plaintext = true`.
 */
import { writeFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { chooseHost } from "#replica/driver/advertised-host.ts";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { send, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";

const chosen = chooseHost("0.0.0.0", networkInterfaces());
let cluster: Cluster;
let one: TestHost;
let other: TestHost;
let plain: readonly [TestHost, TestHost];

beforeAll(async () => {
  const env: Record<string, string> = { GOSSIP__NOISE: "of another program" };
  cluster = await Cluster.create([
    { name: "one", kind: "worker" },
    { name: "other", kind: "worker", env },
    { name: "plain", kind: "worker" },
    { name: "open", kind: "worker" },
  ]);
  one = cluster.host("one");
  other = cluster.host("other");
  plain = [cluster.host("plain"), cluster.host("open")];
  const bootstrap = [`${chosen}:${one.ports.gossip}`, plain[0].gossip];
  env["GOSSIP__BOOTSTRAP"] = JSON.stringify(bootstrap);
  env["PATINA__LOG__LEVEL"] = "debug";
  const authority = await createCertificateAuthority({ nowMs: Date.now() });
  const validity = { nowMs: Date.now() };
  for (const host of [one, other]) {
    const server = await issueServerCertificate(authority, { ...validity, addresses: [chosen] });
    writeFileSync(join(host.folder, "ca.pem"), authority.certificatePem);
    writeFileSync(join(host.folder, "server.pem"), server.certificatePem);
    writeFileSync(join(host.folder, "server.key"), server.keyPem);
    writeFileSync(host.configFile, corrosionFile(host));
  }
  for (const host of plain) writeFileSync(host.configFile, plaintextFile(host));
  await cluster.start("one", "other", "plain", "open");
});

afterAll(async () => {
  await cluster.close();
});

test("agents bound to 0.0.0.0 find each other at a host address and replicate", async () => {
  await until("the other agent is a member", async () => (await one.status()).members.length === 1);
  const [member] = (await one.status()).members;
  expect(member).toMatchObject({ address: `${chosen}:${other.ports.gossip}`, state: "alive" });
  await one.api("POST", "/v1/transactions", ["INSERT INTO t (id, v) VALUES (1, 'hello')"]);
  await until("the row is replicated", async () => (await query(other)).includes("hello"));
});

test("the API listens on every configured address", async () => {
  await until("the second address returns the row", async () =>
    (await query(one, one.httpPort)).includes("hello"),
  );
});

test("the agent logs the gossip address it chose and warns about unauthenticated listeners", () => {
  const events = one.log.map(({ event }) => event);
  expect(events.filter((event) => event === "gossip-address-chosen")).toHaveLength(1);
  expect(events.filter((event) => event === "gossip-open")).toHaveLength(1);
  expect(one.log.find(({ event }) => event === "gossip-address-chosen")).toMatchObject({
    host: chosen,
  });
  const texts = one.log.filter(({ event }) => event === "text").map(({ msg }) => msg);
  expect(texts).toEqual([
    expect.stringMatching(new RegExp(`api\\.addr: OPEN TO ALL: .*0\\.0\\.0\\.0:${one.httpPort} `)),
  ]);
});

test("plaintext agents find each other, warn that anyone can join, and replicate", async () => {
  const [first, second] = plain;
  await until(
    "the other agent is a member",
    async () => (await first.status()).members.length === 1,
  );
  expect(first.log.filter(({ event }) => event === "gossip-open")).toHaveLength(1);
  const insert = "INSERT INTO t (id, v) VALUES (1, 'plain')";
  expect((await callPatina(["-c", first.configFile, "exec", insert])).code).toBe(0);
  await until("the row is replicated", async () => {
    const answer = await callPatina(["-c", second.configFile, "query", "SELECT v FROM t"]);
    return answer.stdout === "plain\n";
  });
});

test("a TLS agent cannot join the plaintext agents", async () => {
  const [first, second] = plain;
  await until("the TLS agent's connection has failed", () => {
    const lines = other.log.filter(({ event }) => event === "connection").map(({ msg }) => msg);
    return lines.some((msg) => String(msg).includes(` ${first.gossip} is down: `));
  });
  expect((await other.status()).members).toMatchObject([
    { address: `${chosen}:${one.ports.gossip}` },
  ]);
  expect((await first.status()).members.map(({ address }) => address)).toEqual([second.gossip]);
});

async function query(host: TestHost, port = host.ports.api): Promise<string> {
  const body = JSON.stringify("SELECT v FROM t");
  return (await send(port, "/v1/queries", { method: "POST", body })).text;
}

/** Returns a Corrosion config whose only Patina-specific key keeps the API open. */
function corrosionFile(host: TestHost): string {
  return host.corrosionConfig({
    gossip: {
      addr: `0.0.0.0:${host.ports.gossip}`,
      tls: { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem" },
    },
    api: { bind_addr: [host.apiAddress, `0.0.0.0:${host.httpPort}`], authz: { required: false } },
  });
}

function plaintextFile(host: TestHost): string {
  const bootstrap = plain.filter((one) => one !== host).map(({ gossip }) => gossip);
  return host.corrosionConfig({
    gossip: { addr: host.gossip, bootstrap, plaintext: true },
    log: { format: "json" },
  });
}
