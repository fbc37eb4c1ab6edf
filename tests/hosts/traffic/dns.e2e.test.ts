/** Tests the DNS servers of a real edge and a real worker host, with dig and with unbound. */
import { execFile, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { askUdp, outcomeOf, queryOf } from "#proxy/testing/test-dns.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";

const IP = { edge: "127.0.8.1", worker: "127.0.8.2", resolver: "127.0.8.3" };
const SHOP = "127.0.9.1";
const HOSTS = ["edge", "worker"] as const;
type Host = (typeof HOSTS)[number];
let cluster: Cluster;
let port: number;

describe("DNS in a cluster", needs("dig", "unbound"), () => {
  beforeAll(async () => {
    [port] = (await freePorts(1)) as [number];
    const configOf = (host: Host) => ({
      dns: { addr: `${IP[host]}:${port}`, trusted_networks: [IP.resolver] },
    });
    cluster = await Cluster.create([
      { name: "worker", kind: "worker", config: configOf("worker") },
      { name: "edge", kind: "edge", bootstrap: ["worker"], config: configOf("edge") },
    ]);
    await cluster.start("worker", "edge");
    for (let at = 0; at < 50; at += 1) await publish(`big-${at}`, "big", `[fdaa::1:${at + 1}]`);
    await publish("one", "shop", SHOP);
    for (const host of HOSTS) await resolves(host, "shop", [SHOP]);
  });
  afterAll(() => cluster.close());

  test("dig reads answers and errors", async () => {
    for (const host of HOSTS) {
      const own = `@${IP[host]} -b ${SHOP}`;
      expect(await dig(`${own} +short ShOp.InTeRnAl`)).toBe(`${SHOP}\n`);
      expect(await dig(`${own} +tcp _db._tcp.shop.internal SRV`)).toMatch(
        /5432 one\.shop\.internal\.[^]*one\.shop\.internal\.\s+5\s+IN\s+A\s+127\.0\.9\.1/,
      );
      expect(await dig(`${own} big.internal AAAA`)).toMatch(
        /NXDOMAIN[^]*\ninternal\.\s+5\s+IN\s+SOA/,
      );
      expect(await dig(`${own} +edns=1 +noednsneg shop.internal`)).toContain("BADVERS");
      expect(await dig(`${own} example.test`)).toContain("REFUSED");
      for (const edns of ["+edns", "+noedns"]) {
        const big = await dig(`@${IP[host]} -b ${IP.resolver} ${edns} big.internal AAAA`);
        expect(big).toMatch(/Truncated, retrying in TCP[^]*ANSWER: 50,/);
      }
    }
  });

  test("unbound forwards to the server with random letter case", async () => {
    const file = join(cluster.folder, "unbound.conf");
    writeFileSync(file, unboundConfig());
    const unbound = spawn("unbound", ["-d", "-c", file], { stdio: "inherit" });
    const exited = once(unbound, "exit");
    const ask = (question: string) => dig(`@${IP.resolver} ${question}`);
    try {
      await until("unbound answers", async () => {
        const text = await ask("+short nearest.shop.internal").catch(String);
        return text === `${SHOP}\n`;
      });
      expect(await ask("big.internal AAAA")).toContain("ANSWER: 50,");
      expect(await ask("_tcp.shop.internal")).toMatch(/NOERROR[^]*ANSWER: 0, AUTHORITY: 1/);
      expect(await ask("+short _db._tcp.shop.internal SRV")).toMatch(/5432 one\.shop/i);
      expect(await ask("none.internal")).toContain("NXDOMAIN");
    } finally {
      unbound.kill();
      await exited;
    }
  });

  test.each(HOSTS)("the %s answers correctly during an upgrade and after a crash", async (name) => {
    const host = cluster.host(name);
    const pid = host.edgePid();
    const upgrade = { isOver: false };
    const upgrading = callPatina(["upgrade", "--config", host.configFile]).finally(() => {
      upgrade.isOver = true;
    });
    while (!upgrade.isOver) {
      // A datagram that is queued on the old socket when it closes is lost, and clients retry.
      const outcome = await resolve(name, "shop", 2_000).catch(() => resolve(name, "shop", 30_000));
      expect(outcome).toEqual([SHOP]);
    }
    expect((await upgrading).code).toBe(0);
    await until("the old process has exited", () => host.edgePid() !== pid);
    await publish(`upgraded-${name}`, `upgraded-${name}`, "10.0.0.1");
    await resolves(name, `upgraded-${name}`, ["10.0.0.1"]);

    const from = host.log.length;
    process.kill(host.edgePid(), "SIGKILL");
    await host.logged("dns-listening", { from });
    await host.ready();
    await resolves(name, "shop", [SHOP]);
    await publish(`upgraded-${name}`, `upgraded-${name}`, "10.0.0.1", "stopped");
    await resolves(name, `upgraded-${name}`, "NODATA");
  });

  test("a reload to a DNS address that is in use is rolled back", async () => {
    const { configFile } = cluster.host("edge");
    await using other = createSocket("udp4");
    await once(other.bind(port, "127.0.8.4"), "listening");
    writeFileSync(configFile, readFileSync(configFile, "utf8").replace(IP.edge, "127.0.8.4"));
    const check = await callPatina(["check", "--config", configFile]);
    expect(check.stdout + check.stderr).toContain("the port is in use; stop the program");
    expect((await callPatina(["reload", "--config", configFile])).code).not.toBe(0);
    await cluster.host("edge").logged("resumed");
    await resolves("edge", "shop", [SHOP]);
  });
});

async function publish(id: string, app: string, ip: string, state = "started"): Promise<void> {
  const services = [{ name: "db", address: `${ip}:5432`, protocol: "tcp" }];
  const worker = cluster.host("worker");
  // After a crash, the replica rejects writes until it has queried its peers.
  await until(`${id} is published`, async () => {
    return (await worker.api("PUT", `/v1/machines/${id}`, { app, state, services })).status === 200;
  });
}

async function resolve(host: Host, app: string, timeoutMs: number): Promise<unknown> {
  const options = { from: IP.resolver, timeoutMs };
  return outcomeOf(await askUdp(`${IP[host]}:${port}`, queryOf(`${app}.internal`), options));
}

async function resolves(host: Host, app: string, outcome: unknown): Promise<void> {
  await until(`the ${host} resolves ${app}`, async () => {
    return String(await resolve(host, app, 1_000).catch(String)) === String(outcome);
  });
}

async function dig(args: string): Promise<string> {
  return (await promisify(execFile)("dig", ["-r", "-p", String(port), ...args.split(" ")])).stdout;
}

/** Every zone is forwarded to the edge, so that unbound contacts no other server. */
function unboundConfig(): string {
  return `server:
  interface: ${IP.resolver}@${port}
  outgoing-interface: ${IP.resolver}
  do-ip6: no
  do-not-query-localhost: no
  use-caps-for-id: yes
  module-config: "iterator"
  local-zone: "internal." transparent
  username: ""
  chroot: ""
  pidfile: ""
  directory: "${cluster.folder}"
  use-syslog: no
  verbosity: 0
forward-zone:
  name: "."
  forward-addr: ${IP.edge}@${port}
`;
}
