/**
 * Starts nginx, HAProxy, Caddy and nghttpx from the config templates in bench/rivals/. nginx also
 * serves as the upstream for GETs, and nghttpd as the upstream for gRPC.
 */
import { createWriteStream, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePorts } from "#cli/demo/ports.ts";
import type { BenchContext } from "../support/measure.ts";
import {
  BODY_BYTES_BY_PATH,
  CASES,
  GET_HOST,
  GRPC_HOST,
  GRPC_MESSAGE,
  GRPC_PATH,
  HTML_PATH,
  type Feature,
  isHttp2,
  POST_HOST,
} from "./cases.ts";
import { htmlPage, NGINX_FEATURE_PARTS } from "./feature-cases.ts";
import { has, nginxCommand } from "./installed.ts";
import { PAGE, PAGE_PATH } from "./page.ts";
import { LOAD_CORE, REAL_TIME, PROXY_CORE } from "./pinning.ts";
import { start } from "./programs.ts";

/** Resources that all proxies share: the run's directory, the upstreams and the certificate. */
export interface Stage {
  readonly context: BenchContext;
  readonly folder: string;
  /** Port of the upstream for GET requests. */
  readonly getUpstream: number;
  readonly postUpstream: number;
  /** Port of the h2c upstream for gRPC. Without nghttpd it is unused and can be any port. */
  readonly grpcUpstream: number;
  readonly certFile: string;
  readonly keyFile: string;
}

/** A running proxy. */
export interface Rival {
  readonly name: string;
  readonly port: number;
  readonly tlsPort: number;
  /** PID of the root of the proxy's process tree. */
  readonly pid: number;
  /** Names of the cases that the proxy takes part in, or null for all that its protocols allow. */
  readonly cases: readonly string[] | null;
  readonly hasHttp2: boolean;
  /** Prepares for the case of a feature. A proxy without this does not take part in such cases. */
  readonly enable?: (feature: Feature) => Promise<void>;
}

/** Starts nginx with one worker. */
export async function startNginx(stage: Stage): Promise<Rival> {
  const ports = await twoPorts();
  const file = fillIn("nginx.conf", stage, { ...ports, ...NGINX_FEATURE_PARTS });
  const pid = runNginx(stage, file, PROXY_CORE);
  // The config already has a server for each feature.
  return { name: "nginx", ...ports, pid, ...EVERYTHING, enable: () => Promise.resolve() };
}

/** Starts nginx as an upstream with fixed responses, and returns its port. */
export async function startNginxUpstream(
  stage: Pick<Stage, "folder" | "context">,
): Promise<number> {
  const [port = 0] = await freePorts(1);
  const bodies = join(stage.folder, "bodies");
  mkdirSync(bodies);
  for (const [path, bytes] of Object.entries(BODY_BYTES_BY_PATH)) {
    writeFileSync(join(bodies, path), "x".repeat(bytes));
  }
  writeFileSync(join(bodies, PAGE_PATH), PAGE);
  writeFileSync(join(bodies, HTML_PATH), htmlPage());
  const file = fillIn("nginx-upstream.conf", stage, { port });
  runNginx(stage, file, LOAD_CORE);
  return port;
}

/**
 * Starts HAProxy with one thread. It sends its access log to this process, which runs on the load's
 * core.
 */
export async function startHaproxy(stage: Stage): Promise<Rival> {
  const { folder, context } = stage;
  const ports = await twoPorts();
  const sinkPort = await startSink(stage);
  const names = { [GET_HOST]: "get", [POST_HOST]: "post", [GRPC_HOST]: "grpc" };
  const hosts = Object.entries(names).map(([host, name]) => `${host} ${name}_machines\n`);
  writeFileSync(join(folder, "hosts.map"), hosts.join(""));
  const pems = [stage.certFile, stage.keyFile].map((path) => readFileSync(path, "utf8"));
  writeFileSync(join(folder, "both.pem"), pems.join(""), { mode: 0o600 });
  const file = fillIn("haproxy.cfg", stage, { ...ports, sinkPort });
  const { stack } = context;
  const child = start(["haproxy", "-db", "-f", file], { stack, cores: PROXY_CORE });
  return { name: "haproxy", ...ports, pid: child.pid ?? 0, ...EVERYTHING };
}

/** Starts Caddy with GOMAXPROCS set to 1. */
export async function startCaddy(stage: Stage): Promise<Rival> {
  const { folder, context } = stage;
  const ports = await twoPorts();
  const file = fillIn("Caddyfile", stage, { ...ports });
  const command = ["caddy", "run", "--adapter", "caddyfile", "--config", file];
  const env = { GOMAXPROCS: String(THREADS), XDG_DATA_HOME: folder, XDG_CONFIG_HOME: folder };
  const { stack } = context;
  // Caddy logs its defaults at startup, so discard stderr. A failed start shows up as a missing
  // response.
  const child = start(command, { stack, cores: PROXY_CORE, env, stderr: "ignore" });
  return { name: "caddy", ...ports, pid: child.pid ?? 0, ...EVERYTHING };
}

/** Starts nghttpx with one thread. It takes part only in the HTTP/2 cases. */
export async function startNghttpx(stage: Stage): Promise<Rival> {
  const ports = await twoPorts();
  const file = fillIn("nghttpx.conf", stage, { ...ports });
  const { stack } = stage.context;
  const child = start(["nghttpx", `--conf=${file}`], { stack, cores: PROXY_CORE });
  return { name: "nghttpx", ...ports, pid: child.pid ?? 0, cases: HTTP2_CASES, hasHttp2: true };
}

/** True if nghttpd, the gRPC upstream, is installed. */
export const hasGrpcUpstream = has("nghttpd", "--version");

/** Starts nghttpd, which responds to every call with the same message, and returns its port. */
export async function startGrpcUpstream(stage: Pick<Stage, "folder" | "context">): Promise<number> {
  const [port = 0] = await freePorts(1);
  const folder = join(stage.folder, "calls");
  const file = join(folder, GRPC_PATH);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, GRPC_MESSAGE);
  const flags = ["--no-tls", "-a", "127.0.0.1", "-d", folder, "--trailer=grpc-status: 0"];
  const { stack } = stage.context;
  start([...REAL_TIME, "nghttpd", ...flags, String(port)], { stack, cores: LOAD_CORE });
  return port;
}

/** Starts a TCP server that writes everything it receives to a file, and returns its port. */
async function startSink(stage: Stage): Promise<number> {
  const file = createWriteStream(join(stage.folder, "haproxy-access.log"));
  const server = createServer((socket) => {
    socket.on("error", () => socket.destroy());
    socket.pipe(file, { end: false });
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  server.unref();
  stage.context.stack.defer(() => {
    server.close();
    file.destroy();
  });
  return (server.address() as AddressInfo).port;
}

function runNginx(stage: Pick<Stage, "folder" | "context">, file: string, cores: string): number {
  const { folder, context } = stage;
  const first = cores === LOAD_CORE ? REAL_TIME : [];
  const log = join(folder, "nginx-start.log");
  const command = [...first, ...nginxCommand(file, folder, log)];
  // Otherwise glibc may release nginx's buffers after each response, which doubles its CPU use for
  // large ones.
  const env = { MALLOC_TRIM_THRESHOLD_: String(2 ** 28) };
  return start(command, { stack: context.stack, cores, env }).pid ?? 0;
}

/**
 * Substitutes the `{{name}}` placeholders in a config template, and returns the path of the result.
 */
function fillIn(
  name: string,
  stage: Partial<Stage>,
  parts: Readonly<Record<string, string | number>>,
): string {
  const { folder = "", getUpstream = 0, postUpstream = 0, grpcUpstream = 0 } = stage;
  const { certFile = "", keyFile = "" } = stage;
  const all: Readonly<Record<string, string | number>> = {
    folder,
    getUpstream,
    postUpstream,
    grpcUpstream,
    certFile,
    keyFile,
    threads: THREADS,
    ...parts,
  };
  const template = fileURLToPath(new URL(`../rivals/${name}`, import.meta.url));
  // Unknown placeholders, which appear in the templates' comments, are left unchanged.
  const text = readFileSync(template, "utf8").replaceAll(/\{\{(\w+)\}\}/g, (whole, key: string) =>
    String(all[key] ?? whole),
  );
  const path = join(folder, name);
  writeFileSync(path, text);
  return path;
}

async function twoPorts(): Promise<{ readonly port: number; readonly tlsPort: number }> {
  const [port = 0, tlsPort = 0] = await freePorts(2);
  return { port, tlsPort };
}

const EVERYTHING = { cases: null, hasHttp2: true } as const;
const HTTP2_CASES = CASES.filter(isHttp2).map(({ name }) => name);
const THREADS = 1;
