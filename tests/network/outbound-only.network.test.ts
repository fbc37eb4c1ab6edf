/**
 * Follows the tutorial for outbound-only hosts word for word, and then disturbs its cluster under traffic.
 * Both servers are behind one router. `home-2` has no route to it, and must use a forward proxy.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import { ExampleSession } from "../repository/example-session.ts";
import { send } from "../support/request-fixture.ts";
import { ROOT } from "../support/source-tree.ts";
import { PORTS } from "./lab/host.ts";
import { ECHO_CLIENTS } from "./providers/echo-clients.ts";
import { HomeNetwork } from "./providers/home-network.ts";
import { Internet } from "./providers/internet.ts";

const TUTORIAL = "docs/getting-started/outbound-only.md";
const EDGES = ["192.0.2.1", "192.0.2.2"] as const;
const [HOME_1, HOME_2, COPY] = ["192.168.1.11", "192.168.1.12", "192.168.1.13"];
const ORDINARY = "192.168.1.14";
const SERVERS = ["home-1", "home-2"];
const SERVICES = [
  { name: "http", address: "127.0.0.1:4000", protocol: "http", host: "http.test" },
  { name: "websocket", address: "127.0.0.1:4001", protocol: "http", host: "ws.test" },
  { name: "grpc", address: "127.0.0.1:4002", protocol: "h2c", host: "grpc.test" },
  { name: "tcp", address: "127.0.0.1:4003", protocol: "tcp", host: ":20000" },
] as const;
const POLL = { timeout: 60_000, interval: 200 };

test(
  "outbound-only hosts behind one NAT serve through upgrades, a new public address and a host's death",
  { tags: ["ci"] },
  async ({ annotate }) => {
    await using internet = await Internet.create();
    await using home = await HomeNetwork.create("192.0.2.100");
    const { launchers, second } = await createHosts(internet, home);
    await using session = new ExampleSession(launchers);
    await session.runPage(TUTORIAL);
    await startCopy(session);
    await startOrdinaryHost(session);
    await expectOtherProtocols(session);
    await session.runOn(HOME_2, "patina tls renew");

    await using traffic = new Traffic();
    await traffic.awaitResponsesOf(SERVERS);
    await session.runOn(HOME_2, "patina upgrade");
    await expect.poll(() => session.runOn(COPY, "cat log"), POLL).toContain("uplink-copy");
    await session.runOn(EDGES[0], "patina upgrade");
    await traffic.awaitResponsesOf(SERVERS);
    await expect
      .poll(() => session.runOn(ORDINARY, "cat log"), POLL)
      .toMatch(/No edge can connect.*--outbound-only/);
    expect(traffic.takeFailures()).toEqual([]);

    await home.setPublicIp("192.0.2.101");
    const changedMs = performance.now();
    await traffic.awaitResponsesOf(["any"]);
    await annotate(
      `Requests succeeded ${Math.round(performance.now() - changedMs)} ms after the change.`,
    );
    await traffic.awaitResponsesOf(SERVERS);
    for (const { result } of traffic.takeFailures()) expect(result).toMatch(/^50[234] /);

    while ((await second.signal("SIGKILL")) > 0);
    await traffic.awaitResponsesOf(["home-1"]);
    // A POST that was in flight cannot be retried. The app and the relay each close one connection.
    const lost = traffic.takeFailures();
    expect(lost.filter(({ method }) => method !== "POST")).toEqual([]);
    expect(lost.length).toBeLessThanOrEqual(2 * EDGES.length);
    for (let round = 0; round < 5; round += 1) await traffic.awaitResponsesOf(["home-1"]);
    expect(traffic.takeFailures()).toEqual([]);
  },
);

/** Sends GET and POST requests to each edge, each kind in sequence. */
class Traffic implements AsyncDisposable {
  readonly #failures: Record<"ip" | "method" | "result", string>[] = [];
  /** The clients and servers of the successful requests that have started during the current wait. */
  #seen = new Set<string>();
  #isStopped = false;
  readonly #clients = EDGES.flatMap((ip) =>
    ["GET", "POST"].map((method) => ({ name: `${method} ${ip}`, done: this.#run(ip, method) })),
  );

  /** Waits until each client has had a new response from each of the servers, or from `any`. */
  async awaitResponsesOf(servers: readonly string[]): Promise<void> {
    this.#seen = new Set();
    const wanted = this.#clients.flatMap(({ name }) => servers.map((one) => `${name} ${one}`));
    await expect.poll(() => wanted.filter((one) => !this.#seen.has(one)), POLL).toEqual([]);
  }

  takeFailures() {
    return this.#failures.splice(0);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#clients.map(({ done }) => done));
  }

  async #run(ip: string, method: string): Promise<void> {
    for (; !this.#isStopped; await sleep(30)) {
      const seen = this.#seen;
      const result = await send(PORTS.http, "/", {
        ip,
        method,
        headers: { host: "shop.test" },
      }).then(({ status, text }) => (status === 200 ? text.trim() : `${status} ${text}`), String);
      if (SERVERS.includes(result))
        seen.add(`${method} ${ip} ${result}`).add(`${method} ${ip} any`);
      else this.#failures.push({ ip, method, result });
    }
  }
}

/** The edges' firewalls are built from the tutorial's table, with one more port for the TCP service. */
async function createHosts(internet: Internet, home: HomeNetwork) {
  const launchers = new Map<string, readonly string[]>();
  const page = readFileSync(join(ROOT, TUTORIAL), "utf8");
  for (const [, ip = "", tcp, udp = ""] of page.matchAll(
    /`([\d.]+)` \| TCP (.+?) from.* UDP (\d+)/g,
  )) {
    const edge = await internet.addHost(ip, [
      { protocol: "tcp", ports: `${tcp}, 20000`, sources: "0.0.0.0/0" },
      { protocol: "udp", ports: udp, sources: EDGES.join() },
    ]);
    launchers.set(ip, [...edge.launcher, "env", 'PATINA__PROXY__TCP__PORTS=["20000"]']);
  }
  const first = await home.addHost(HOME_1);
  const second = await home.addHost(HOME_2, { hasRoute: false });
  const third = await home.addHost(COPY);
  const scriptOf = (name: string): string => join(import.meta.dirname, "providers", name);
  await first.startServer(scriptOf("echo-apps.ts"), ["echo", JSON.stringify(SERVICES)]);
  await third.startServer(scriptOf("forward-proxy.ts"), ["3128", "user:p@ss"]);
  const clean = [
    "env",
    ...["HTTPS_PROXY", "NO_PROXY"].flatMap((one) => ["-u", one, "-u", one.toLowerCase()]),
  ];
  // As under systemd, the agent does not inherit the variable from the shell that has run `patina join`.
  const script = `case "$*" in *"patina join"*) export HTTPS_PROXY=http://user:p%40ss@${COPY}:3128;; esac; exec "$@"`;
  launchers.set(HOME_1, [...first.launcher, ...clean]);
  launchers.set(HOME_2, [...second.launcher, ...clean, "sh", "-c", script, "sh"]);
  launchers.set(COPY, [...third.launcher, ...clean]);
  launchers.set(ORDINARY, (await home.addHost(ORDINARY)).launcher);
  return { launchers, second };
}

/** Starts an agent with the key of `home-1`. A response from its app counts as a failure. */
async function startCopy(session: ExampleSession): Promise<void> {
  const copy = `(cd ../${HOME_1} && cp -a --parents patina.toml sites patina-data/tls ../${COPY})`;
  await session.runOn(COPY, `${copy}; touch log; patina respond copy & patina agent >log 2>&1 &`);
}

/** Starts a restricted host that expects inbound connections, and that owns the router's address. */
async function startOrdinaryHost(session: ExampleSession): Promise<void> {
  const printed = await session.runOn(
    EDGES[0],
    "patina join-token create --role restricted --name office --app blog",
  );
  const site = "echo 'sites: [{hostnames: blog.test, app: blog, backends: 3000}]' >sites/blog.yaml";
  await session.runOn(
    ORDINARY,
    `${/patina join .*/.exec(printed)![0]}; ${site}; patina agent >log 2>&1 &`,
  );
}

async function expectOtherProtocols(session: ExampleSession): Promise<void> {
  const publish = (document: object) => `echo '${JSON.stringify(document)}' | patina publish -`;
  const hostnames = SERVICES.map(({ name, host }) => ({ id: host, app: "echo", service: name }));
  const services = SERVICES.map(({ host: _host, ...service }) => service);
  await session.runOn(
    EDGES[0],
    `patina grants set --host home-1 --app shop echo; ${publish({ hostnames })}`,
  );
  const machines = [{ id: "echo-1", app: "echo", state: "started", services }];
  await expect.poll(() => session.runOn(HOME_1, publish({ machines })), POLL).toBeDefined();
  for (const edge of EDGES)
    for (const { name, host } of SERVICES)
      await expect
        .poll(() => ECHO_CLIENTS[name](edge, host, "?"), { ...POLL, message: name })
        .toBe("echo?");
}
