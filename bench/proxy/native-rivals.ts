/**
 * nginx, HAProxy, Caddy and nghttpx: their configs in bench/rivals/ filled in, and their processes.
 * nginx serves as the machine for GETs, too, and nghttpd as the one for gRPC.
 */
import { createWriteStream, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePorts } from "../../bin/demo/ports.ts";
import type { BenchContext } from "../measure.ts";
import {
  BODY_BYTES_BY_PATH,
  CASES,
  GET_HOST,
  GRPC_HOST,
  GRPC_MESSAGE,
  GRPC_PATH,
  isHttp2,
  POST_HOST,
} from "./cases.ts";
import { has } from "./installed.ts";
import { PAGE, PAGE_PATH } from "./page.ts";
import { LOAD_CORE, ON_TIME, PROXY_CORE } from "./pinning.ts";
import { start } from "./programs.ts";

/** Where everything is: files of this run, the machines, the certificate for all. */
export interface Stage {
  readonly context: BenchContext;
  readonly folder: string;
  /** Ports. */
  readonly getUpstream: number;
  readonly postUpstream: number;
  /** It speaks HTTP/2 in plain text. Where there is no nghttpd nobody asks for it: any port. */
  readonly grpcUpstream: number;
  readonly certFile: string;
  readonly keyFile: string;
}

/** A proxy that runs. */
export interface Rival {
  readonly name: string;
  readonly port: number;
  readonly tlsPort: number;
  /** The root of its process tree. */
  readonly pid: number;
  /** Null = all of them, those of HTTP/2 only where it speaks that. */
  readonly cases: readonly string[] | null;
  readonly hasHttp2: boolean;
}

/** One worker. */
export async function startNginx(stage: Stage): Promise<Rival> {
  const ports = await twoPorts();
  const file = fillIn("nginx.conf", stage, { ...ports });
  return { name: "nginx", ...ports, pid: runNginx(stage, file, PROXY_CORE), ...EVERYTHING };
}

/** nginx with fixed answers; returns its port. */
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
  const file = fillIn("nginx-upstream.conf", stage, { port });
  runNginx(stage, file, LOAD_CORE);
  return port;
}

/** One thread. Its log goes to this process, which is on the load's core. */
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

/** One thread that runs Go code at a time. */
export async function startCaddy(stage: Stage): Promise<Rival> {
  const { folder, context } = stage;
  const ports = await twoPorts();
  const file = fillIn("Caddyfile", stage, { ...ports });
  const command = ["caddy", "run", "--adapter", "caddyfile", "--config", file];
  const env = { GOMAXPROCS: String(THREADS), XDG_DATA_HOME: folder, XDG_CONFIG_HOME: folder };
  const { stack } = context;
  // It says at start what it does by default; what breaks it is seen by that it does not answer.
  const child = start(command, { stack, cores: PROXY_CORE, env, stderr: "ignore" });
  return { name: "caddy", ...ports, pid: child.pid ?? 0, ...EVERYTHING };
}

/** One thread. It is here for HTTP/2, and is asked for nothing else. */
export async function startNghttpx(stage: Stage): Promise<Rival> {
  const ports = await twoPorts();
  const file = fillIn("nghttpx.conf", stage, { ...ports });
  const { stack } = stage.context;
  const child = start(["nghttpx", `--conf=${file}`], { stack, cores: PROXY_CORE });
  return { name: "nghttpx", ...ports, pid: child.pid ?? 0, cases: HTTP2_CASES, hasHttp2: true };
}

/** Whether a machine for gRPC can be started. */
export const hasGrpcUpstream = has("nghttpd", "--version");

/** nghttpd, which answers each call with the same message; returns its port. */
export async function startGrpcUpstream(stage: Pick<Stage, "folder" | "context">): Promise<number> {
  const [port = 0] = await freePorts(1);
  const folder = join(stage.folder, "calls");
  const file = join(folder, GRPC_PATH);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, GRPC_MESSAGE);
  const flags = ["--no-tls", "-a", "127.0.0.1", "-d", folder, "--trailer=grpc-status: 0"];
  const { stack } = stage.context;
  start([...ON_TIME, "nghttpd", ...flags, String(port)], { stack, cores: LOAD_CORE });
  return port;
}

/** Takes what comes over TCP into a file; returns its port. */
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
  const first = cores === LOAD_CORE ? ON_TIME : [];
  const log = join(folder, "nginx-start.log");
  const command = [...first, "nginx", "-c", file, "-p", folder, "-e", log];
  // Else glibc may give its buffers back after each response, and large ones take it twice the CPU.
  const env = { MALLOC_TRIM_THRESHOLD_: String(2 ** 28) };
  return start(command, { stack: context.stack, cores, env }).pid ?? 0;
}

/** Fills in a config's `{{name}}`s; returns the path of the result. */
function fillIn(
  name: string,
  stage: Partial<Stage>,
  parts: Readonly<Record<string, number>>,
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
  // In comments a name stands for any.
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
