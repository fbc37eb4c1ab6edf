/**
 * Measures the store's time for one pass of the audit over machines that each have a service and a check.
 * One store plays both sides, as each host does once per period on average. The keys are in random order
 * on the disk. With `--changed N`, that percentage of the ranges differs, as under constant writes.
 */
import { randomUUID } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Store } from "#replica/store/store.ts";
import { encodeSyncMessage } from "#replica/core/wire/sync-messages.ts";
import type { CollectionMessage } from "#replica/core/collection/messages.ts";
import type { Bench, BenchContext, Sample } from "./support/measure.ts";
import { storeOptionsOf } from "./support/store.ts";

export const bench: Bench = {
  about: "an audit compares 1,000,000 machines with a peer",
  figures: [
    { name: "CPU time of both sides", unit: "s" },
    { name: "share of a core", unit: "%" },
    { name: "requests", unit: "" },
    { name: "time of a step", unit: "ms" },
    { name: "traffic", unit: "MB" },
  ],
  defaultRuns: 1,
  canRepeatRuns: true,
  run,
};

async function* run({ flags, stack }: BenchContext): AsyncIterable<Sample> {
  const folder = mkdtempSync(join(tmpdir(), "patina-audit-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const options = storeOptionsOf({ path: join(folder, "audit.db"), schemaPaths: [] });
  const store = new Store(options, { nowMs: () => performance.now(), wallMs: () => Date.now() });
  stack.defer(() => store.close());
  fill(store, Number(flags.get("machines") ?? 1_000_000));
  for (;;) yield measurePass(store, Number(flags.get("changed") ?? 10));
}

/** Writes the rows without cr-sqlite's metadata, which a pass does not read for equal rows. */
function fill({ connection }: Store, machines: number): void {
  const node = randomUUID();
  const cacheSize = Number(connection.pragma("cache_size", { simple: true }));
  connection.exec(`
    PRAGMA cache_size = -1000000;
    SELECT crsql_internal_sync_bit(1);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${machines})
      INSERT INTO machines SELECT hex(randomblob(7)), 'app-' || (i / 4), '${node}', 'ams', 'started', ${Date.now()} FROM n;
    INSERT INTO services SELECT id, 'web', node_id, '10.20.30.40:8080', 'http1', 20, 25, updated_at FROM machines;
    INSERT INTO checks SELECT id, 'web', 'ready', node_id, 'passing', updated_at FROM machines;
    SELECT crsql_internal_sync_bit(0);
    PRAGMA wal_checkpoint(TRUNCATE);
    PRAGMA cache_size = ${cacheSize};`);
}

function measurePass({ collector }: Store, changedPercent: number): Sample {
  const sizeOf = (message: CollectionMessage) =>
    encodeSyncMessage({ kind: "collection", message }).length;
  let requests = 0;
  let bytes = 0;
  const before = process.cpuUsage();
  collector.resumeAudit();
  for (
    let next = collector.nextAuditRequest(0);
    next !== null;
    next = collector.nextAuditRequest(0)
  ) {
    requests += 1;
    const isChanged = (requests * changedPercent) % 100 < changedPercent;
    const request = isChanged && next.kind === "getRange" ? { ...next, digest: 1 } : next;
    const response = collector.answerAudit(request);
    collector.settleAudit(response);
    bytes +=
      sizeOf({ kind: "auditRequest", request }) + sizeOf({ kind: "auditResponse", response });
  }
  const { user, system } = process.cpuUsage(before);
  const seconds = (user + system) / 1e6;
  return {
    "CPU time of both sides": seconds,
    "share of a core": (100 * seconds) / PERIOD_S,
    requests,
    "time of a step": (1_000 * seconds) / requests / 2,
    traffic: bytes / 1e6,
  };
}

/** Time between two passes. */
const PERIOD_S = 480;
