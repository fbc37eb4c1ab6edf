/** Starts the hosts of the soak benchmark: one edge in each of the regions `near` and `far`. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { freePorts } from "#cli/demo/ports.ts";
import { rootFolder } from "#scripts/setup/paths.js";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { type Host, LocalCluster } from "../support/local-cluster.ts";
import type { BenchContext } from "../support/measure.ts";

export interface Pace {
  readonly minutes: number;
  /** Multiplies the rates of traffic and churn. */
  readonly speed: number;
}

export interface SoakPlatform {
  /** The edge in `near`, which is measured. */
  readonly edge: Host;
  readonly httpsPort: number;
  /** CA of the edge's default certificate, as PEM. */
  readonly ca: string;
  readonly farEdge: Host;
  /** Starts a worker host in `near`, with a new name, actor and port. */
  readonly startWorker: () => Promise<Host>;
}

/** Resolves when both edges are ready. All hosts stop with the context's stack. */
export async function startPlatform(context: BenchContext): Promise<SoakPlatform> {
  const cluster = await LocalCluster.create(context);
  const file = (name: string): string => join(cluster.folder, name);
  const [httpsPort = 0, ...ports] = await freePorts(7);
  const listeners = ports.map((port) => `127.0.0.1:${port}`);
  const certificate = { cert_file: file("server.pem"), key_file: file("server.key") };
  const client = { cert_file: file("client.pem"), key_file: file("client.key") };
  const tls = { ...certificate, ca_file: file("ca.pem"), client };
  createEdgeKeyFile(file("edge.key"));
  const startEdge = async (region: string, [gossip, api, gateway]: string[], proxy: object) => {
    const config = {
      ...hostConfig(region),
      certificates: { edge_key_file: file("edge.key") },
      cache: SMALL_CACHE,
      proxy: { ...TOLERANT_PROXY, ...proxy },
      global: {
        db: { path: "./global.db" },
        gossip: { addr: gossip, bootstrap: listeners.slice(0, 1), tls },
        api: { addr: api },
        gateway: { addr: gateway },
      },
    };
    const host = await cluster.start({ name: region, kind: "edge", bootstrap: [], config });
    await host.ready();
    return host;
  };
  const edge = await startEdge("near", listeners, {
    threads: 2,
    access_log: "/dev/null",
    tls: { addr: `127.0.0.1:${httpsPort}`, certificates: [certificate] },
  });
  const farEdge = await startEdge("far", listeners.slice(3), {});
  await enableCollection(edge);
  let workers = 0;
  const startWorker = async (): Promise<Host> => {
    const name = `worker-${++workers}`;
    const config = hostConfig("near");
    const host = await cluster.start({
      name,
      kind: "agent",
      isBare: true,
      bootstrap: [edge],
      config,
    });
    await host.ready().catch(async (error: unknown) => {
      await host.stop();
      throw error;
    });
    return host;
  };
  return { edge, httpsPort, ca: readFileSync(file("ca.pem"), "utf8"), farEdge, startWorker };
}

/** Shortens the tombstone retention, so that the databases reach their steady size during the warm-up. */
export function hostConfig(region: string) {
  return { replica: { region, tombstone_retention_secs: 600 }, watchdog: TOLERANT_WATCHDOG };
}

/** Starts tombstone collection in both clusters, which would otherwise wait for an hour. */
async function enableCollection({ folder }: Host): Promise<void> {
  const cli = join(rootFolder, "cli", "cli.ts");
  const command = ["collect", "enable", "--yes", "--config", join(folder, "patina.toml")];
  for (const flags of [[], ["--global"]]) {
    await promisify(execFile)(process.execPath, [cli, ...flags, ...command]);
  }
}

/** The cache must fill during the warm-up, or it would appear as growth. */
export const SMALL_CACHE = { bytes_max: 4 * 2 ** 20 };
/** The benchmark may share its computer with other work, and a restart would hide a leak. */
const TOLERANT_WATCHDOG = {
  steady_ms: 30_000,
  apply_ms: 30_000,
  boot_ms: 60_000,
  silence_ms: 120_000,
};
export const TOLERANT_PROXY = {
  connect_timeout_ms: 30_000,
  connect_total_timeout_ms: 60_000,
  overload: { loop_delay_ms: 0 },
};
