/**
 * Tests a mixed cluster of `corrosion agent` and `patina agent` in plaintext mode. Skipped unless
 * `PATINA_CORROSION_BIN` names a Corrosion binary. Below, "node" means Corrosion and "replica"
 * means Patina.
 */
import { writeFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import {
  CorrosionNode,
  counts,
  insert,
  hasCorrosion as isThere,
  rows,
  transact,
} from "./corrosion-fixture.ts";

const WRITES = 1_000;
const IMPORTED = 10_000;

/**
 * Broadcast configurations. Only the Corrosion nodes compress, so Patina must decompress with its
 * own compression disabled.
 */
const WAYS = [
  { way: "gossip", broadcast: "gossip", isCompressed: false },
  { way: "Plumtree", broadcast: { plumtree: {} }, isCompressed: false },
  { way: "gossip, compressed by Corrosion", broadcast: "gossip", isCompressed: true },
  { way: "Plumtree, compressed by Corrosion", broadcast: { plumtree: {} }, isCompressed: true },
] as const;
type Way = (typeof WAYS)[number];

describe.skipIf(!isThere).each(WAYS)(
  "mixed cluster with Corrosion (needs PATINA_CORROSION_BIN), using $way",
  (way) => {
    let cluster: Cluster;
    let patinas: TestHost[];
    let nodes: CorrosionNode[];

    beforeAll(async () => {
      const names = ["p1", "p2", "p3", "c1", "c2", "c3"];
      cluster = await Cluster.create(names.map((name) => ({ name, kind: "worker" as const })));
      const bootstrap = [cluster.host("c1").gossip, cluster.host("p1").gossip];
      patinas = ["p1", "p2", "p3"].map((name) => cluster.host(name));
      nodes = ["c1", "c2", "c3"].map((name) => {
        const host = cluster.host(name);
        return new CorrosionNode(host, configOf(host, { bootstrap, way }));
      });
      const ours = { bootstrap, way: { ...way, isCompressed: false } };
      for (const host of patinas) writeFileSync(host.configFile, configOf(host, ours));
      // The third node and the third replica join later.
      nodes[0]!.start();
      await cluster.start("p1", "p2");
      nodes[1]!.start();
    });

    afterAll(async () => {
      for (const node of nodes) await node.end();
      await cluster.close();
    });

    test("two Corrosion nodes and two Patina replicas form one cluster", async () => {
      await waitForMembers(3);
    });

    test(`${WRITES} writes on each host reach all hosts`, async () => {
      const running = [patinas[0]!, patinas[1]!, nodes[0]!.host, nodes[1]!.host];
      await Promise.all(running.map((host, at) => writeMany(host, 1_000_000 * (at + 1))));
      for (const host of running) await counts(host, WRITES * running.length);
    });

    test("a 5 MB transaction replicates in both directions", async () => {
      for (const [host, first] of [
        [patinas[0]!, 10_000_000],
        [nodes[0]!.host, 11_000_000],
      ] as const) {
        const text = "x".repeat(10_000);
        const rows = Array.from({ length: 500 }, (_, at) => insert(first + at, text));
        expect((await transact(host, rows)).status).toBe(200);
      }
      for (const host of [...patinas.slice(0, 2), ...nodes.slice(0, 2).map((node) => node.host)]) {
        await counts(host, WRITES * 4 + 1_000);
      }
    });

    test("changes arrive by the configured broadcast method, compressed if Corrosion compresses", async () => {
      const [first, second] = [patinas[0]!, patinas[1]!];
      const compressed = "corro_decompression_bytes_extra";
      for (const host of way.isCompressed ? [first, second] : []) {
        await until(`${host.options.name} has received compressed changes`, async () => {
          return (await host.metric(compressed)) > 0;
        });
      }
      if (!way.isCompressed) expect(await first.metric(compressed)).toBe(0);
      const fromTree = 'corro_plumtree_messages{msg_type="gossip"}';
      if (way.broadcast === "gossip") {
        expect(await first.metric(fromTree)).toBe(0);
        return;
      }
      for (const host of [first, second]) {
        await until(`${host.options.name} has received changes over Plumtree`, async () => {
          return (await host.metric(fromTree)) > 0;
        });
      }
      // Corrosion must have the Patina replicas as Plumtree peers, though pruning may have made the
      // links lazy (announcements only).
      const actors = await Promise.all(
        [first, second].map(async (host) => (await host.status()).actor),
      );
      for (const node of nodes.slice(0, 2)) {
        const stats = await node.run("plumtree", "stats");
        const { eager_peers: eager, lazy_peers: lazy } = JSON.parse(stats) as {
          eager_peers: string[];
          lazy_peers: string[];
        };
        expect([...eager, ...lazy]).toEqual(expect.arrayContaining(actors));
      }
    });

    test("a bulk import does not trigger Patina's write rate limit or cause sync errors in Corrosion", async () => {
      const [first, second] = [patinas[0]!, patinas[1]!];
      for (let at = 0; at < IMPORTED; at += 100) {
        const all = Array.from({ length: 100 }, (_, row) => insert(20_000_000 + at + row, "new"));
        expect((await transact(first, all)).status).toBe(200);
      }
      for (const host of [first, second, nodes[0]!.host, nodes[1]!.host]) {
        await counts(host, WRITES * 4 + 1_000 + IMPORTED);
      }
      const events = [first, second].flatMap(({ log }) => log.map(({ event }) => event));
      expect(events.filter((event) => event === "brake-on")).toEqual([]);
      for (const node of nodes.slice(0, 2)) expect(node.logged("reset by peer")).toEqual([]);
    });

    test("a new Corrosion node and a new Patina replica receive all rows", async () => {
      nodes[2]!.start();
      await cluster.start("p3");
      for (const host of [patinas[2]!, nodes[2]!.host])
        await counts(host, WRITES * 4 + IMPORTED + 1_000);
      await waitForMembers(5);
    });

    test("a killed Corrosion node and a killed Patina replica catch up after restarting", async () => {
      nodes[1]!.kill();
      process.kill(patinas[1]!.edgePid(), "SIGKILL");
      await transact(patinas[0]!, [insert(12_000_000, "while they were gone")]);
      await transact(nodes[0]!.host, [insert(12_000_001, "while they were gone")]);
      nodes[1]!.start();
      for (const host of [patinas[1]!, nodes[1]!.host])
        await counts(host, WRITES * 4 + IMPORTED + 1_002);
      await transact(patinas[1]!, [insert(12_000_002, "from one that came back")]);
      await transact(nodes[1]!.host, [insert(12_000_003, "from one that came back")]);
      for (const host of [...patinas, ...nodes.map((node) => node.host)]) {
        await counts(host, WRITES * 4 + IMPORTED + 1_004);
      }
    });

    test("finally, membership is complete, no versions are missing and all tables are identical", async () => {
      await waitForMembers(5);
      for (const host of patinas) {
        await until(`${host.options.name} has no missing versions`, async () => {
          return (await host.status()).needs === 0;
        });
      }
      for (const node of nodes) {
        await until("the Corrosion node has no missing versions", async () => {
          const { need, partial_need: partial } = JSON.parse(
            await node.run("sync", "generate"),
          ) as {
            need: Record<string, unknown[]>;
            partial_need: Record<string, object>;
          };
          const open = [...Object.values(need), ...Object.values(partial).map(Object.keys)];
          if (open.some((one) => one.length > 0))
            throw new Error(JSON.stringify({ need, partial }));
          return true;
        });
      }
      const tables: string[] = [];
      for (const host of [...patinas, ...nodes.map((node) => node.host)]) {
        tables.push(await rows(host, "SELECT id, v FROM t ORDER BY id"));
      }
      expect(tables[0]!.split("\n").length).toBe(WRITES * 4 + IMPORTED + 1_004);
      expect(new Set(tables).size).toBe(1);
    });

    /** Waits until every running host reports `others` other members. */
    async function waitForMembers(others: number): Promise<void> {
      for (const host of patinas.slice(0, others === 3 ? 2 : 3)) {
        await until(`${host.options.name} has ${others} other members`, async () => {
          const { members } = await host.status();
          return members.filter(({ state }) => state === "alive").length === others;
        });
      }
      for (const node of nodes.slice(0, others === 3 ? 2 : 3)) {
        await until(`a Corrosion node has ${others} other members`, async () => {
          const members = await node.run("cluster", "members");
          return members.split('"id"').length - 1 === others;
        });
      }
    }
  },
);

interface Gossip {
  readonly bootstrap: readonly string[];
  readonly way: Pick<Way, "broadcast" | "isCompressed">;
}

/** Returns a config that works for both Corrosion and Patina. */
function configOf(host: TestHost, { bootstrap, way }: Gossip): string {
  const { broadcast, isCompressed } = way;
  const others = bootstrap.filter((address) => address !== host.gossip);
  const compression = { enabled: isCompressed };
  const { gossip: addr } = host;
  return host.corrosionConfig({
    gossip: { addr, bootstrap: others, plaintext: true, broadcast, compression },
  });
}

async function writeMany(host: TestHost, first: number): Promise<void> {
  await until(`${host.options.name} responds`, async () => {
    return (await host.api("POST", "/v1/queries", "SELECT 1")).status === 200;
  });
  for (let at = 0; at < WRITES; at += 1) {
    const { status, text } = await transact(host, [
      insert(first + at, `${host.options.name} ${at}`),
    ]);
    expect([status, text]).toEqual([200, text]);
  }
}
