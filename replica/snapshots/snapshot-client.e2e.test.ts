import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { REPLICA_METRICS } from "../metrics.ts";
import { StoreFolder } from "../store/store-fixture.ts";
import { SnapshotClient } from "./snapshot-client.ts";
import type { SnapshotContext } from "./snapshot-context.ts";

test("the client waits for a near source, tries the nearest first, and resumes sync after three failures", async () => {
  const folder = new StoreFolder();
  onTestFinished(() => folder.remove());
  const rttByName: Record<string, number> = { far: 150, farther: 200, middle: 40, near: 2 };
  const names = Object.keys(rttByName);
  const snapshots = { sources: new Set(["far"]), phase: "fetching" };
  const contacted: string[] = [];
  const context = {
    core: {
      swim: { self: {}, peers: names.map((name) => ({ actor: { id: name, addr: name } })) },
      rings: { rttMs: (name: string) => rttByName[name] },
      syncClient: { snapshots, stats: { rounds: 0 } },
    },
    // Each hint leads to a handshake with another member.
    run: () => snapshots.sources.add(names[snapshots.sources.size] ?? "far"),
    store: { snapshotFacts: async () => ({ tables: {} }) },
    transport: {
      openBi: (name: string) => {
        contacted.push(name);
        return Promise.reject(new Error("unreachable"));
      },
    },
    db: { path: join(folder.path, "x.db") },
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    metrics: MetricSlots.allocate(REPLICA_METRICS, 1).writer(0),
    signal: new AbortController().signal,
  };
  const callbacks = { readSchema: () => [], onStaged: () => undefined };
  await new SnapshotClient(context as unknown as SnapshotContext, callbacks).run();
  expect([contacted, snapshots.phase]).toEqual([["near", "middle", "far"], "off"]);
});
