/** Tests the gdnsd recipe of the manual with real edges, through unbound. */
import { spawn } from "node:child_process";
import { Resolver } from "node:dns/promises";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { needs } from "../../support/peer-tests.ts";

const IP = { one: "127.0.10.1", two: "127.0.10.2", resolver: "127.0.10.3" };
const GUIDE = join(import.meta.dirname, "../../../docs/guides/steer-visitors.md");
const POLL = { timeout: 60_000, interval: 250 };

test(
  "a resolver gets the edges that are ready from gdnsd, or all edges if none is",
  { ...needs("gdnsd", "unbound"), timeout: 240_000 },
  async () => {
    const [dnsPort, healthPort] = (await freePorts(2)) as [number, number];
    const edge = (name: "one" | "two", bootstrap: string[]) => {
      const config = { telemetry: { prometheus: { addr: `${IP[name]}:${healthPort}` } } };
      return { name, kind: "edge", ip: IP[name], bootstrap, config } as const;
    };
    // The second edge runs, but never gets the cluster's data.
    const cluster = await Cluster.create([
      edge("one", []),
      edge("two", ["absent"]),
      { name: "absent", kind: "worker" },
    ]);
    onTestFinished(() => cluster.close());
    const statusOf = async (ip: string) =>
      (await fetch(`http://${ip}:${healthPort}/readyz`)).status;
    for (const name of ["one", "two"]) cluster.host(name).start();
    await expect.poll(() => Promise.all([IP.one, IP.two].map(statusOf)), POLL).toEqual([200, 503]);

    startGdnsd(join(cluster.folder, "gdnsd"), dnsPort, healthPort);
    startUnbound(cluster.folder, dnsPort);
    const resolver = new Resolver({ timeout: 1_000, tries: 1 });
    resolver.setServers([`${IP.resolver}:${dnsPort}`]);
    const addresses = async () => (await resolver.resolve4("edge.example.com")).toSorted();
    await expect.poll(addresses, POLL).toEqual([IP.one]);
    await cluster.host("one").end();
    await expect.poll(addresses, POLL).toEqual([IP.one, IP.two]);
    cluster.host("one").start();
    await expect.poll(addresses, POLL).toEqual([IP.one]);
  },
);

/** Uses the guide's files, with other addresses, ports and directories. */
function startGdnsd(directory: string, dnsPort: number, healthPort: number): void {
  const blocks = readFileSync(GUIDE, "utf8").matchAll(/^```text\n(.*?)^```/gms);
  const [config = "", zone = ""] = Array.from(blocks, ([, text]) => text);
  const options = `dns_port => ${dnsPort}, run_dir => "${directory}/run", state_dir => "${directory}/state"`;
  mkdirSync(join(directory, "zones"), { recursive: true });
  writeFileSync(
    join(directory, "config"),
    config
      .replaceAll("192.0.2.", "127.0.10.")
      .replace("9090", String(healthPort))
      .replace("listen =>", `${options}, listen =>`),
  );
  writeFileSync(join(directory, "zones/edge.example.com"), zone);
  run("gdnsd", ["-c", directory, "start"]);
}

/** The stub zone stands for the delegation, which needs port 53. The short TTL only saves time. */
function startUnbound(directory: string, port: number): void {
  const file = join(directory, "unbound.conf");
  writeFileSync(
    file,
    `server:
  interface: ${IP.resolver}@${port}
  outgoing-interface: ${IP.resolver}
  do-ip6: no
  do-not-query-localhost: no
  module-config: "iterator"
  cache-max-ttl: 1
  infra-host-ttl: 1
  username: ""
  chroot: ""
  pidfile: ""
  directory: "${directory}"
  use-syslog: no
  verbosity: 0
stub-zone:
  name: "edge.example.com."
  stub-addr: ${IP.one}@${port}
forward-zone:
  name: "."
  forward-addr: ${IP.one}@${port}
`,
  );
  run("unbound", ["-d", "-c", file]);
}

function run(command: string, parameters: readonly string[]): void {
  const child = spawn(command, parameters, { stdio: "inherit" });
  const exited = once(child, "exit");
  onTestFinished(async () => {
    child.kill("SIGKILL");
    await exited;
  });
}
