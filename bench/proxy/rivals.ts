/**
 * Lists the proxies to measure and starts them. All run on the same core, in front of the same
 * upstreams, with equivalent configs from bench/rivals/. A proxy that is not installed is skipped
 * with a note.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { request } from "undici";
import { freePorts } from "#cli/demo/ports.ts";
import { type HostSpec, LocalCluster, sleep } from "../support/local-cluster.ts";
import {
  BODY_BYTES_BY_PATH,
  GET_HOST,
  GRPC_HOST,
  isHttp2,
  POST_HOST,
  type Case,
  type Feature,
} from "./cases.ts";
import type { EdgeBuild } from "./earlier-edge.ts";
import { FEATURE_SETTINGS } from "./feature-cases.ts";
import { versionOf } from "./installed.ts";
import {
  startCaddy,
  startHaproxy,
  startNghttpx,
  startNginx,
  type Rival,
  type Stage,
} from "./native-rivals.ts";
import { PROXY_CORE, pinnedTo } from "./pinning.ts";
import { startUntilLine } from "./programs.ts";
import { pauseTree, resumeTree } from "./process-tree.ts";

/** Returns each rival's version, or null if it is not installed, in report order. */
export function rivalVersions(): ReadonlyMap<string, string | null> {
  return new Map([
    ["patina", packageVersion("../../package.json")],
    [WITHOUT_ADDON, packageVersion("../../package.json")],
    ["nginx", versionOf("nginx", "-v")],
    ["haproxy", versionOf("haproxy", "-v")],
    ["caddy", versionOf("caddy", "version")],
    ["nghttpx", versionOf("nghttpx", "--version")],
    ...NODE_RIVALS.map(({ name, package: id }): [string, string | null] => [
      name,
      id === null ? process.versions.node : packageVersion(`../../node_modules/${id}/package.json`),
    ]),
  ]);
}

/** Starts a rival by name and returns once it serves requests. */
export async function startRival(name: string, stage: Stage): Promise<Rival> {
  const node = NODE_RIVALS.find((one) => one.name === name);
  const rival =
    name === "patina" || name === WITHOUT_ADDON
      ? await startPatina(stage, { name, threads: 1, cores: PROXY_CORE })
      : name === "nginx"
        ? await startNginx(stage)
        : name === "haproxy"
          ? await startHaproxy(stage)
          : name === "caddy"
            ? await startCaddy(stage)
            : name === "nghttpx"
              ? await startNghttpx(stage)
              : node
                ? await startNode(node, stage)
                : null;
  if (rival === null) throw new Error(`unknown rival ${name}`);
  if (!name.startsWith("patina")) resumeOnCleanup(rival, stage);
  await waitUntilServing(rival);
  return rival;
}

/** Starts an edge from a build, or from the working tree, and returns once it serves requests. */
export async function startBuild(
  name: string,
  stage: Stage,
  build?: EdgeBuild,
  config?: HostSpec["config"],
): Promise<Rival> {
  const rival = await startPatina(stage, { name, threads: 1, cores: PROXY_CORE, build, config });
  await waitUntilServing(rival);
  return rival;
}

/** Returns true if the rival takes part in the case. */
export function takesPart(rival: Rival, one: Pick<Case, "name" | "kind" | "feature">): boolean {
  if (one.feature !== undefined) return rival.enable !== undefined;
  if (isHttp2(one) && !rival.hasHttp2) return false;
  return rival.cases === null || rival.cases.includes(one.name);
}

/** Resumes one rival and stops all others, so that they cannot affect its figures. */
export function runOnly(chosen: Rival, all: readonly Rival[]): void {
  for (const rival of all) if (rival !== chosen) pauseTree(rival.pid);
  resumeTree(chosen.pid);
}

/** Starts an edge with `patina run`, and publishes one machine for each benchmark hostname. */
export async function startPatina(
  stage: Stage,
  options: {
    readonly name: string;
    readonly threads: number;
    readonly cores: string;
    /** Defaults to the working tree. */
    readonly build?: EdgeBuild | undefined;
    /** Additional config sections. */
    readonly config?: HostSpec["config"];
  },
): Promise<Rival> {
  const { context, certFile, keyFile, folder } = stage;
  const { code, env = {}, hasHttp2 = true } = options.build ?? {};
  const cluster = await LocalCluster.create(context);
  const [tlsPort = 0] = await freePorts(1);
  const edge = await cluster.start({
    name: options.name,
    env: options.name === WITHOUT_ADDON ? { PATINA_SOCKETS_ADDON: "off" } : env,
    code,
    kind: "edge",
    bootstrap: [],
    launcher: pinnedTo(options.cores),
    config: {
      ...options.config,
      proxy: {
        threads: options.threads,
        access_log: join(folder, `${options.name}-access.log`),
        tls: {
          addr: `127.0.0.1:${tlsPort}`,
          certificates: [{ cert_file: certFile, key_file: keyFile }],
        },
        // As in the rivals' configs, no connection expires during a measurement.
        requests_per_connection_max: 100_000_000,
        idle_timeout_ms: 3_600_000,
        upstream_idle_timeout_ms: 3_600_000,
        // All load comes from one client address.
        connections_per_client_max: 0,
      },
      // The edge may be stopped, or starved by the load, for longer than the default stall budgets.
      watchdog: { steady_ms: 60_000, apply_ms: 60_000, silence_ms: 120_000 },
    },
  });
  await edge.ready();
  const publish = async (app: string, host: string, port: number, protocol = "http") => {
    await edge.put(`hostnames/${host}`, { app });
    await edge.put(`machines/machine-${app}`, {
      app,
      region: "lo",
      state: "started",
      services: [{ name: "web", address: `127.0.0.1:${port}`, protocol }],
      checks: [],
    });
  };
  await publish("get", GET_HOST, stage.getUpstream);
  await publish("post", POST_HOST, stage.postUpstream);
  if (hasHttp2) await publish("grpc", GRPC_HOST, stage.grpcUpstream, "h2c");
  const enable = async (feature: Feature): Promise<void> => {
    await edge.put(`apps/${feature}`, { settings: FEATURE_SETTINGS[feature] });
    await publish(feature, `${feature}.bench`, stage.getUpstream);
  };
  const ports = { port: edge.httpPort, tlsPort };
  const rival = { name: options.name, ...ports, pid: edge.pid, cases: null, hasHttp2 };
  resumeOnCleanup(rival, stage);
  return options.build === undefined ? { ...rival, enable } : rival;
}

/** Resumes the rival before cleanup, because a stopped process does not handle SIGTERM. */
function resumeOnCleanup(rival: Rival, stage: Stage): void {
  stage.context.stack.defer(() => resumeTree(rival.pid));
}

async function startNode(node: NodeRival, stage: Stage): Promise<Rival> {
  const { context, folder, certFile, keyFile, getUpstream, postUpstream } = stage;
  const logFile = join(folder, `${node.name}-access.log`);
  const spec = { getUpstream, postUpstream, logFile, certFile, keyFile };
  const script = fileURLToPath(new URL(`../rivals/${node.script}`, import.meta.url));
  // http-proxy uses deprecated Node APIs, so suppress the warnings.
  const command = [process.execPath, "--no-deprecation", script, JSON.stringify(spec)];
  const { stack } = context;
  const { child, line } = await startUntilLine(command, { stack, cores: PROXY_CORE });
  const ports = JSON.parse(line) as { readonly port: number; readonly tlsPort: number };
  return { name: node.name, ...ports, pid: child.pid ?? 0, cases: node.cases, hasHttp2: false };
}

/** Waits until a GET returns its complete body. */
async function waitUntilServing(rival: Rival): Promise<void> {
  const deadlineMs = performance.now() + START_LIMIT_MS;
  const wanted = rival.name === SOCKET_IN_NODE ? 0 : BODY_BYTES_BY_PATH["/1k"];
  let seen = "nothing";
  while (performance.now() < deadlineMs) {
    try {
      const url = `http://127.0.0.1:${rival.port}/1k`;
      const response = await request(url, { headers: { host: GET_HOST } });
      const body = await response.body.arrayBuffer();
      if (response.statusCode === 200 && body.byteLength === wanted) return;
      seen = `${response.statusCode} and ${body.byteLength} bytes`;
    } catch (error) {
      if (!(error instanceof Error)) throw error;
      seen = error.message;
    }
    await sleep(50);
  }
  throw new Error(`${rival.name} did not start serving; the last result was: ${seen}`);
}

function packageVersion(path: string): string {
  const text = readFileSync(fileURLToPath(new URL(path, import.meta.url)), "utf8");
  return (JSON.parse(text) as { readonly version: string }).version;
}

/** A rival that runs in Node. */
interface NodeRival {
  readonly name: string;
  readonly script: string;
  /** The package whose version is reported, or null to report Node's. */
  readonly package: string | null;
  readonly cases: readonly string[] | null;
}

/** Patina using Node's sockets instead of the native addon. */
const WITHOUT_ADDON = "patina-node";
/** A baseline, not a proxy: a bare Node socket that responds with an empty body. */
export const SOCKET_IN_NODE = "node-net";
const NODE_RIVALS: readonly NodeRival[] = [
  { name: "undici", script: "undici.ts", package: "undici", cases: null },
  { name: "fastify", script: "fastify-http-proxy.ts", package: "@fastify/http-proxy", cases: null },
  { name: "httpxy", script: "httpxy.ts", package: "httpxy", cases: null },
  { name: "http-proxy", script: "http-proxy.ts", package: "http-proxy", cases: null },
  { name: SOCKET_IN_NODE, script: "node-net.ts", package: null, cases: ["get-0", "fresh"] },
];
const START_LIMIT_MS = 30_000;
