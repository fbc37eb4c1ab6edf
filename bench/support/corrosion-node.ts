/** Runs a real Corrosion node as a rival or a peer, with default settings and in plaintext mode. */
import { spawn, type ChildProcess } from "node:child_process";
import { existsSync, mkdirSync, openSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { Pool } from "undici";
import { freePorts } from "#cli/demo/ports.ts";
import { callApi, endProcess, sleep, type Host, type LocalCluster } from "./local-cluster.ts";
import type { BenchContext } from "./measure.ts";

export interface CorrosionStart {
  readonly context: BenchContext;
  /** The cluster whose directory holds the node's files. */
  readonly cluster: LocalCluster;
  /** Path of the schema file. */
  readonly schema: string;
  readonly bootstrap: readonly string[];
  readonly binary: string;
  readonly name: string;
}

export type CorrosionNode = Pick<
  Host,
  "gossip" | "databasePath" | "apiPort" | "pid" | "post" | "stop"
>;

/**
 * Returns the Corrosion binary from `--corrosion` or `PATINA_CORROSION_BIN`, or null. Throws if the
 * file does not exist.
 */
export function corrosionBinary(flags: ReadonlyMap<string, string>): string | null {
  const binary = flags.get("corrosion") ?? process.env["PATINA_CORROSION_BIN"];
  if (binary === undefined) return null;
  if (existsSync(binary)) return binary;
  throw new Error(`${binary} does not exist; pass the path of a Corrosion binary with --corrosion`);
}

/** Starts a node and resolves once its API responds. It stops with the context's stack. */
export async function startCorrosion(start: CorrosionStart): Promise<CorrosionNode> {
  const { context, cluster, schema, bootstrap, binary, name } = start;
  const [gossipPort = 0, apiPort = 0] = await freePorts(2);
  const folder = join(cluster.folder, name);
  mkdirSync(folder);
  const file = join(folder, "config.toml");
  const databasePath = join(folder, "corrosion.db");
  const gossip = `127.0.0.1:${gossipPort}`;
  const config = {
    db: { path: databasePath, schema_paths: [schema] },
    gossip: { addr: gossip, bootstrap, plaintext: true },
    api: { addr: `127.0.0.1:${apiPort}` },
    admin: { path: join(folder, "admin.sock") },
    log: { colors: false },
  };
  writeFileSync(file, stringify(config));
  const log = openSync(join(folder, "log"), "a");
  const child = spawn(binary, ["-c", file, "agent"], { stdio: ["ignore", log, log] });
  const api = new Pool(`http://127.0.0.1:${apiPort}`, { connections: 1 });
  const stop = async (): Promise<void> => {
    await api.destroy();
    // A graceful exit takes at least five seconds, and the database is discarded anyway.
    child.kill("SIGKILL");
    await endProcess(child);
  };
  context.stack.defer(stop);
  const post: Host["post"] = (path, body) => callApi({ api, name }, { method: "POST", path, body });
  await waitUntilResponding(child, post, name);
  return { gossip, databasePath, apiPort, pid: child.pid ?? 0, post, stop };
}

async function waitUntilResponding(
  child: ChildProcess,
  post: Host["post"],
  name: string,
): Promise<void> {
  const deadlineMs = performance.now() + READY_LIMIT_MS;
  for (;;) {
    if (child.exitCode !== null) throw new Error(`${name} exited with code ${child.exitCode}`);
    try {
      await post("queries", "SELECT 1");
      return;
    } catch (cause) {
      if (performance.now() > deadlineMs) throw new Error(`${name} is not responding`, { cause });
    }
    await sleep(50);
  }
}

const READY_LIMIT_MS = 60_000;
