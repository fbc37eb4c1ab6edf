/**
 * Tests a mixed cluster of `corrosion agent` and `patina agent` with TLS. Both programs read the same
 * config file, and the certificates come from `corrosion tls`. Skipped unless `PATINA_CORROSION_BIN`
 * names a Corrosion binary.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import {
  callCorrosion,
  CorrosionNode,
  hasCorrosion,
  insert,
  rows,
  transact,
} from "./corrosion-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const OMITTED = "own-node-omitted";
const NAMES = ["c1", "c2", "p1", "p2"] as const;

describe.skipIf(!hasCorrosion).each([
  { mode: "TLS", isMutual: false },
  { mode: "mutual TLS", isMutual: true },
])("mixed cluster with Corrosion (needs PATINA_CORROSION_BIN), using $mode", ({ isMutual }) => {
  let cluster: Cluster;
  let hosts: TestHost[];
  let nodes: CorrosionNode[];
  /** The IDs of the rows whose transaction got a 200. */
  const acknowledged: number[] = [];

  beforeAll(async () => {
    // p1 has the default backend, and p2 never loads quiche.
    const ngtcp2 = { PATINA__GOSSIP__QUIC_BACKEND: "ngtcp2" };
    cluster = await Cluster.create(
      NAMES.map((name) => ({ name, kind: "worker", env: name === "p2" ? ngtcp2 : {} })),
    );
    hosts = NAMES.map((name) => cluster.host(name));
    const tls = await generateCertificates(cluster.folder, isMutual);
    // c2 joins through a Patina host, so the first handshake between them is Corrosion's.
    const configOf = (host: TestHost, through: string): string =>
      host.corrosionConfig({
        gossip: { addr: host.gossip, bootstrap: [cluster.host(through).gossip], tls },
      });
    nodes = [
      new CorrosionNode(cluster.host("c1"), configOf(cluster.host("c1"), "c2")),
      new CorrosionNode(cluster.host("c2"), configOf(cluster.host("c2"), "p1")),
    ];
    for (const host of hosts.slice(2)) writeFileSync(host.configFile, configOf(host, "c1"));
    nodes[0]!.start();
    await cluster.start("p1", "p2");
    nodes[1]!.start();
  });

  afterAll(async () => {
    for (const node of nodes) await node.end();
    await cluster.close();
  });

  test("two Corrosion nodes and two Patina replicas form one cluster", async () => {
    await waitForMembers();
    expect(await cluster.host("p2").status()).toMatchObject({ quic: "ngtcp2" });
  });

  test("Patina hosts without a node name write no row that Corrosion cannot merge", async () => {
    for (const host of hosts.slice(2)) {
      await until("the host has decided", () => host.log.some(({ event }) => event === OMITTED));
      expect(await rows(host, "SELECT 'a row' FROM nodes")).not.toContain('["a row"]]');
    }
  });

  test("a 5 MB transaction replicates in both directions", async () => {
    for (const [name, first] of [
      ["p1", 10_000_000],
      ["c1", 11_000_000],
    ] as const) {
      const ids = Array.from({ length: 500 }, (_, at) => first + at);
      const statements = ids.map((id) => insert(id, "x".repeat(10_000)));
      expect((await transact(cluster.host(name), statements)).status).toBe(200);
      acknowledged.push(...ids);
    }
    await waitForAcknowledged();
  });

  test(
    "no acknowledged write is lost while each host is killed in turn",
    { timeout: 240_000 },
    async () => {
      let isWriting = true;
      const counts = hosts.map(() => 0);
      const writers = hosts.map(async (host, at) => {
        for (let id = 1_000_000 * (at + 1); isWriting; id += 1) {
          // A host that is down refuses the connection, and the write is then not acknowledged.
          const response = await transact(host, [insert(id, "during kills")]).catch(() => null);
          if (response?.status === 200) {
            acknowledged.push(id);
            counts[at] = (counts[at] ?? 0) + 1;
          }
          await sleep(50);
        }
      });
      try {
        for (const [at, host] of hosts.entries()) {
          await nodes[at]?.end("SIGKILL");
          nodes[at]?.start();
          if (nodes[at] === undefined) process.kill(host.edgePid(), "SIGKILL");
          const before = counts[at] ?? 0;
          await until(
            `${host.options.name} accepts writes again`,
            () => (counts[at] ?? 0) > before + 20,
          );
        }
      } finally {
        isWriting = false;
        await Promise.all(writers);
      }
      await waitForAcknowledged();
      await waitForMembers();
      const refusals = hosts.flatMap(({ log }) =>
        log.filter(({ event }) => event === "peer-refused"),
      );
      expect(refusals).toEqual([]);
    },
  );

  async function waitForAcknowledged(): Promise<void> {
    for (const host of hosts) {
      await until(`${host.options.name} has every acknowledged row`, async () => {
        const lines = (await rows(host, "SELECT id FROM t")).split("\n");
        const present = new Set(lines.map((line) => Number(/\[(\d+)\]/.exec(line)?.[1])));
        return acknowledged.every((id) => present.has(id));
      });
    }
  }

  async function waitForMembers(): Promise<void> {
    for (const host of hosts.slice(2)) {
      await until(`${host.options.name} has 3 other members`, async () => {
        const { members } = await host.status();
        return members.filter(({ state }) => state === "alive").length === 3;
      });
    }
    for (const node of nodes) {
      await until("a Corrosion node has 3 other members", async () => {
        return (await node.run("cluster", "members")).split('"id"').length - 1 === 3;
      });
    }
  }
});

/** Runs Corrosion's `tls` commands in `folder`, and returns the section `gossip.tls`. */
async function generateCertificates(folder: string, isMutual: boolean): Promise<object> {
  const signer = ["--ca-key", "ca_key.pem", "--ca-cert", "ca_cert.pem"];
  for (const args of [
    ["ca", "generate"],
    ["server", "generate", "127.0.0.1", ...signer],
    ["client", "generate", ...signer],
  ]) {
    expect(await callCorrosion(["tls", ...args], folder)).toMatchObject({ code: 0 });
  }
  const pair = (role: string) => ({
    cert_file: join(folder, `${role}_cert.pem`),
    key_file: join(folder, `${role}_key.pem`),
  });
  const ca_file = join(folder, "ca_cert.pem");
  return { ...pair("server"), ca_file, ...(isMutual && { client: pair("client") }) };
}
