/** Starts Patina, HAProxy and nginx as TCP proxies, each with one thread on the proxies' core. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { join, resolve } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { sleep, type LocalCluster } from "../support/local-cluster.ts";
import type { BenchContext } from "../support/measure.ts";
import { nginxCommand, versionOf } from "../proxy/installed.ts";
import { pinnedTo, PROXY_CORE } from "../proxy/pinning.ts";
import { start } from "../proxy/programs.ts";

/** The ports of the two services: one echoes, and the other sends without end. */
export type Ports = Readonly<Record<"echo" | "bulk", number>>;

export interface TcpProxy {
  readonly name: string;
  readonly pid: number;
  readonly ports: Ports;
}

interface Setup {
  readonly context: BenchContext;
  readonly cluster: LocalCluster;
  readonly machine: Ports;
}

/** Starts the proxies that are installed, and returns once they relay connections. */
export async function startProxies(setup: Setup): Promise<TcpProxy[]> {
  const proxies: TcpProxy[] = [];
  for (const [name, startOne] of Object.entries({ patina, haproxy, nginx })) {
    const ports = await twoPorts();
    const pid = await startOne(setup, ports);
    if (pid === null)
      setup.context.note(`skipping ${name}: it or its TCP support is not installed`);
    else proxies.push({ name, pid, ports });
  }
  for (const proxy of proxies) await waitUntilRelaying(proxy);
  return proxies;
}

export async function twoPorts(): Promise<Ports> {
  const [echo = 0, bulk = 0] = await freePorts(2);
  return { echo, bulk };
}

/** Opens a connection to an echo service, and resolves after one round trip. */
export function openEchoed(port: number): Promise<Socket> {
  const socket = connect(port, "127.0.0.1");
  socket.write("ping");
  return new Promise((resolve, reject) => {
    once(socket, "data").then(() => resolve(socket), reject);
    socket.once("end", () => reject(new Error("the proxy closed the connection")));
  });
}

async function patina({ cluster, machine }: Setup, ports: Ports): Promise<number> {
  const edge = await cluster.start({
    name: "patina",
    kind: "edge",
    bootstrap: [],
    launcher: pinnedTo(PROXY_CORE),
    config: {
      proxy: {
        tcp: { host: "127.0.0.1", ports: Object.values(ports).map(String) },
        // All load comes from one client address.
        connections_per_client_max: 0,
      },
    },
  });
  await edge.ready();
  for (const app of ["echo", "bulk"] as const) {
    await edge.put(`hostnames/:${ports[app]}`, { app, service: "tcp" });
    await edge.put(`machines/machine-${app}`, {
      app,
      region: "lo",
      state: "started",
      services: [{ name: "tcp", address: `127.0.0.1:${machine[app]}`, protocol: "tcp" }],
      checks: [],
    });
  }
  return edge.pid;
}

/** HAProxy splices bulk data through pipes of the same size as Patina's. */
function haproxy({ context, cluster, machine }: Setup, ports: Ports): number | null {
  const version = versionOf("haproxy", "-v");
  if (version === null) return null;
  context.note(`HAProxy ${version} in TCP mode, with option splice-auto`);
  const listen = (service: keyof Ports): string =>
    `listen ${service}\n  bind 127.0.0.1:${ports[service]}\n  server one 127.0.0.1:${machine[service]}\n`;
  const file = join(cluster.folder, "haproxy.cfg");
  writeFileSync(
    file,
    `global\n  nbthread 1\n  maxconn ${CONNECTIONS_MAX}\n  maxpipes 64\n  tune.pipesize 262144\n` +
      "defaults\n  mode tcp\n  option splice-auto\n" +
      "  timeout connect 5s\n  timeout client 10m\n  timeout server 10m\n" +
      listen("echo") +
      listen("bulk"),
  );
  const command = ["haproxy", "-db", "-f", file];
  return start(command, { stack: context.stack, cores: PROXY_CORE }).pid ?? null;
}

function nginx({ context, cluster, machine }: Setup, ports: Ports): number | null {
  const load = streamModuleDirective();
  if (load === null) return null;
  context.note(`nginx ${versionOf("nginx", "-v")} with its stream module`);
  const server = (service: keyof Ports): string =>
    `server { listen 127.0.0.1:${ports[service]}; proxy_pass 127.0.0.1:${machine[service]}; }`;
  const { folder } = cluster;
  const file = join(folder, "nginx.conf");
  writeFileSync(
    file,
    `${load} daemon off; worker_processes 1; pid ${folder}/nginx.pid; events {}\n` +
      `stream { ${server("echo")} ${server("bulk")} }\n`,
  );
  const command = nginxCommand(file, folder, join(folder, "nginx.log"));
  return start(command, { stack: context.stack, cores: PROXY_CORE }).pid ?? null;
}

/** Returns the directive that loads nginx's stream module, "" if it is built in, or null if it is missing. */
function streamModuleDirective(): string | null {
  const { error, stderr } = spawnSync("nginx", ["-V"], { encoding: "utf8" });
  if (error !== undefined) return null;
  if (/--with-stream(\s|$)/.test(stderr)) return "";
  const option = (name: string): string => new RegExp(`--${name}=(\\S+)`).exec(stderr)?.[1] ?? "";
  // The modules' directory may be relative to the prefix, as in conda-forge's build.
  const path = resolve(option("prefix"), option("modules-path"), "ngx_stream_module.so");
  return existsSync(path) ? `load_module ${path};` : null;
}

async function waitUntilRelaying({ name, ports }: TcpProxy): Promise<void> {
  for (const deadlineMs = performance.now() + START_LIMIT_MS; ; await sleep(50)) {
    try {
      return void (await openEchoed(ports.echo)).destroy();
    } catch (error) {
      if (performance.now() > deadlineMs)
        throw new Error(`${name} did not start relaying`, { cause: error });
    }
  }
}

const CONNECTIONS_MAX = 9_000;
const START_LIMIT_MS = 30_000;
