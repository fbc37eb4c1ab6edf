/**
 * Publishes the time of this edge's last restart after a stall or crash in its `edge_stalls` row,
 * which operators can query.
 */
import type { Replica } from "#replica/replica.ts";
import { listStalls, readStall } from "#watchdog/stall-files.ts";

interface LastRestartOptions {
  readonly replica: Pick<Replica, "publish">;
  /** The config's `replica.node`. */
  readonly node: string;
  readonly stateFolder: string;
}

/**
 * Publishes the time of the last restart. Does nothing if there was none or it is already
 * published.
 */
export async function publishLastRestart(options: LastRestartOptions): Promise<void> {
  const { replica, node, stateFolder } = options;
  const bouncedMs = lastRestartMs(stateFolder);
  if (bouncedMs === null) return;
  const [at, now] = [BigInt(bouncedMs), BigInt(Date.now())];
  await replica.publish([
    {
      sql: "INSERT INTO patina_edge_stalls (node_id) VALUES (?) ON CONFLICT (node_id) DO NOTHING",
      params: [node],
    },
    {
      sql: "UPDATE patina_edge_stalls SET bounced_at = ?, updated_at = ? WHERE node_id = ? AND bounced_at NOT BETWEEN ? AND ?",
      params: [at, now, node, at, now],
    },
  ]);
}

function lastRestartMs(stateFolder: string): number | null {
  for (const id of listStalls(stateFolder)) {
    const evidence = readStall(stateFolder, id);
    if (!evidence.ok || evidence.value.action !== "bounce") continue;
    const bouncedMs = Date.parse(evidence.value.time);
    // A time in the future predates a correction of the clock, and would hide later restarts.
    if (bouncedMs <= Date.now()) return bouncedMs;
  }
  return null;
}
