/** Tests the parts of a startup whose duration depends on the size of the cluster. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { fill } from "#bench/new-edge/filled-store.ts";
import { Platform } from "#bench/new-edge/platform.ts";
import { loadConfig } from "#cli/config/config-file.ts";
import { PROXY_METRICS } from "#proxy/data-plane/metrics.ts";
import { TableWorker } from "#proxy/table-builder/table-worker.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { allocateLoops, CELL, loopRegion } from "#watchdog/core/shared-layout.ts";
import { StartupFile } from "#watchdog/supervisor/startup-file.ts";
import { claimStateFolder } from "#watchdog/supervisor/state-folder.ts";
import { callPatina } from "../../support/command-fixture.ts";

const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });

test.each([false, true])(
  "loading the routing table from the database reports progress for every 1,000 rows (owner rule: %s)",
  async (hasOwnerRule) => {
    const { config } = loadConfig({
      file: writeConfig(`routing.owner_writes_only = ${hasOwnerRule}`),
    });
    const platform = new Platform({ machines: 1_200, machinesPerApp: 1, regionsPerApp: 1 });
    fill(config.db.path, platform.changesets());
    const buffer = allocateLoops(1);
    const beat = LoopBeat.attach({ buffer, loop: 0 }, { threadId: 0, nativeThreadId: 0 });
    const table = allocateSharedTable({ ...LIMITS, salt: [1, 2] });
    const metrics = MetricSlots.allocate(PROXY_METRICS, 1).writer(0);
    const events = { superseded: () => undefined, cautionEnded: () => undefined };
    const options = { config, metrics, beat, log, table, quarantine: NO_QUARANTINE, events };
    const worker = new TableWorker(options, { saved: null, rows: "database" });
    onTestFinished(() => worker.stop());
    const { machineCount, stats } = worker.builder.table;
    expect([machineCount, stats.rowsApplied]).toEqual([1_200, 8_000]);
    expect(worker.builder.table.explain(firstHostname(worker), 0).candidates).toHaveLength(1);
    const work = (): number => loopRegion(buffer, 0).cells[CELL.startupWork] ?? 0;
    expect(work()).toBeGreaterThanOrEqual(8);

    // Later changes must not extend an upgrade's timeout.
    const watermark = worker.builder.feed.watermark()!;
    worker.builder.feed.apply({ kind: "caughtUp", watermark });
    const before = work();
    worker.builder.feed.apply({ kind: "rows", rows: [], watermark });
    expect(work()).toBe(before);

    // Another build scans the indexes of a restored table, counts its guards, and recomputes every app.
    let steps = 0;
    const onProgress = (): number => steps++;
    const restored = new RoutingTable({ standpoint: { region: "x" }, shared: table, onProgress });
    expect([restored.machineCount, steps]).toEqual([1_200, 9]);

    // Other listeners make the table scan all machines, and rebuild those on the former default port.
    const listeners = [{ name: "test", host: "127.0.0.1", port: 1 }];
    restored.setOwn({ listeners, hostAddresses: new Set() });
    expect(steps).toBe(13);
  },
);

test("patina status shows the progress of a process whose admin socket is not open yet", async () => {
  const file = writeConfig("");
  const stateFolder = join(file, "../state");
  claimStateFolder(stateFolder);
  const startup = new StartupFile(stateFolder, log);
  await startup.write({ pid: 7, text: "loading the routing table, 5 machines", elapsedMs: 20_000 });
  expect((await callPatina(["--config", file, "status"])).stderr).toContain(
    "process 7 after 20 s: loading the routing table, 5 machines",
  );
  await startup.clear(7);
  expect((await callPatina(["--config", file, "status"])).stderr).toContain(
    "no replica is listening",
  );
});

function firstHostname({ builder }: TableWorker): string {
  return String(
    [...builder.table.rows()].find(({ table }) => table === "hostnames")?.row["hostname"],
  );
}

function writeConfig(line: string): string {
  const folder = mkdtempSync(join(tmpdir(), "patina-start-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, "patina.toml");
  writeFileSync(file, `db.path = "patina.db"\n${line}\n`, { mode: 0o600 });
  return file;
}

const LIMITS = { bytesMax: 2 ** 24, servicesMax: 2 ** 12, hostsMax: 2 ** 12, readers: 1 };
