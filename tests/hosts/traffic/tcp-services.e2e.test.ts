/**
 * Tests TCP services with real processes in two regions. The machines are in `ams`, so clients of the edge
 * in `syd` pass through a gateway.
 */
import { once } from "node:events";
import { connect } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { dialPeer, type Peer } from "#proxy/testing/test-tcp.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { DatabaseServers, interruptQuery, runClient } from "./database-servers.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";

/** Each edge has its own loopback address, so that both can open the same ports. */
const IP_BY_REGION = { ams: "127.0.0.1", syd: "127.0.0.2" } as const;
const REGIONS = ["ams", "syd"] as const;

describe("TCP services", needs("postgresql", "redis"), () => {
  const stack = new TestStack();
  const ports = { echo: 0, redis: 0, pg: 0, shared: 0, https: 0 };
  let cluster: Cluster;
  let certificates: TestCertificates;
  let servers: DatabaseServers;

  beforeAll(async () => {
    const free = await freePorts(5);
    for (const name of Object.keys(ports)) Object.assign(ports, { [name]: free.pop() });
    certificates = await TestCertificates.create();
    stack.defer(() => certificates.remove());
    certificates.replace(join(certificates.folder, "ca.pem"), certificates.authority);
    const files = await certificates.write("edge", ["terminated.test"]);
    const globals = await globalListeners(2);
    cluster = await Cluster.create(
      REGIONS.map((region, at) => {
        const host = IP_BY_REGION[region];
        const claimable = [ports.echo, ports.redis, ports.pg];
        const proxy = {
          threads: 2,
          tls: { addr: `${host}:${ports.https}`, certificates: [files] },
          tcp: { host, ports: claimable, sni: true, postgres_addr: `${host}:${ports.shared}` },
        };
        const config = { proxy, replica: { region }, global: globals[at]!.section };
        return { name: region, kind: "edge", config };
      }),
    );
    stack.defer(() => cluster.close());
    servers = new DatabaseServers({ admitsVisitors: true });
    stack.defer(() => servers.close());
    await cluster.start(...REGIONS);
  });

  afterAll(() => stack.close());

  /** Publishes an app with one machine, and waits until both edges route all of its names. */
  async function publish(app: string, port: number, names: Record<string, object>): Promise<void> {
    const services = [{ name: "main", address: `127.0.0.1:${port}`, protocol: "tcp" }];
    const checks = [{ service: "main", name: "up", type: "tcp", interval_ms: 500 }];
    const edge = cluster.host("ams");
    await edge.put(`/v1/machines/${app}`, {
      app,
      region: "ams",
      state: "started",
      services,
      checks,
    });
    for (const [name, fields] of Object.entries(names)) {
      await edge.put(`/v1/hostnames/${name}`, { app, service: "main", ...fields });
      for (const region of REGIONS) await cluster.host(region).serves(name, "ams");
    }
  }

  test("redis-benchmark works through one edge and two", async () => {
    const [port = 0] = await freePorts(1);
    await servers.startRedis(port);
    await publish("redis", port, { [`:${ports.redis}`]: {} });
    for (const region of REGIONS) {
      const at = ["-h", IP_BY_REGION[region], "-p", String(ports.redis)];
      const answers = () => runClient("redis-cli", [...at, "ping"]).then(Boolean, () => false);
      await until(`Redis responds in ${region}`, answers);
      await runClient("redis-benchmark", [
        ...at,
        "-n",
        "4000",
        "-c",
        "20",
        "-P",
        "4",
        "incr",
        region,
      ]);
      await runClient("redis-benchmark", [
        ...at,
        "-n",
        "100",
        "-c",
        "4",
        "-d",
        "300000",
        "-t",
        "set,get",
      ]);
      expect(await runClient("redis-cli", [...at, "get", region])).toBe("4000\n");
    }
  });

  test("psql and pgbench work by port, with termination and with passthrough", async () => {
    const [port = 0] = await freePorts(1);
    await servers.startPostgres(port, await certificates.issue(["passed.test"]));
    await publish("pg", port, {
      [`:${ports.pg}`]: {},
      "terminated.test": { tcp: "terminate" },
      "passed.test": { tcp: "passthrough" },
    });
    await runClient("pgbench", ["-i", "-q", `host=127.0.0.1 port=${ports.pg} user=postgres`]);
    const ca = join(certificates.folder, "ca.pem");
    const verified = `port=${ports.shared} sslmode=verify-full sslrootcert=${ca}`;
    for (const region of REGIONS) {
      const at = `hostaddr=${IP_BY_REGION[region]} user=postgres`;
      for (const [target, hasTls] of [
        [`${at} port=${ports.pg} sslmode=disable`, "f"],
        [`${at} host=terminated.test ${verified}`, "f"],
        [`${at} host=passed.test ${verified}`, "t"],
      ] as const) {
        const sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        const query = () => runClient("psql", ["-XAtc", sql, target]);
        await until(`PostgreSQL responds at ${target}`, () => query().then(Boolean, () => false));
        expect(await query()).toBe(`${hasTls}\n`);
        const report = await runClient("pgbench", ["-n", "-c", "4", "-t", "25", target]);
        expect(report).toContain("actually processed: 100/100");
      }
      // With two threads, some cancel requests reach another thread than their session.
      for (let round = 0; round < 4; round += 1) {
        const output = await interruptQuery(`${at} host=terminated.test ${verified}`);
        expect(output).toContain("canceling statement due to user request");
      }
      const plain = runClient("psql", ["-Xc", "", `${at} port=${ports.shared} sslmode=disable`]);
      await expect(plain).rejects.toThrow("connect with sslmode=require");
    }
  });

  test("a claimed port accepts connections throughout an upgrade and a crash", async () => {
    const edge = cluster.host("ams");
    await publish("echo", await stack.raw((socket) => socket.pipe(socket)), {
      [`:${ports.echo}`]: {},
    });
    const echoed = async (): Promise<Peer> => {
      const client = dialPeer(stack, ports.echo);
      client.socket.write("a");
      expect(await client.text(1)).toBe("a");
      return client;
    };
    const open = await echoed();
    const firstPid = edge.edgePid();
    let isUpgrading = true;
    const upgrade = callPatina(["upgrade", "--config", edge.configFile]).finally(
      () => (isUpgrading = false),
    );
    while (isUpgrading) {
      const client = await echoed();
      client.socket.end();
      await client.outcome;
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    expect(await upgrade).toMatchObject({ code: 0 });
    open.socket.end("b");
    expect(await open.text()).toBe("ab");
    await until("the old process has exited", () => edge.childPid() !== firstPid);

    const doomed = await echoed();
    process.kill(edge.edgePid(), "SIGKILL");
    await doomed.outcome;
    const waiting = connect(ports.echo, "127.0.0.1");
    await once(waiting, "connect");
    waiting.destroy();
    await edge.ready();
    await edge.serves(`:${ports.echo}`, "ams");
    await echoed();
  });
});
