/**
 * Tests scheduled checkpoints: replicas that share an object store take turns creating them, a new
 * replica boots from the newest, and an unreachable object store does not block any replica.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { openTarget, verifyCheckpoint } from "#replica/checkpoints/checkpoints.ts";
import { S3Fixture } from "#replica/checkpoints/s3-fixture.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-checkpoints-"));
const TARGET = "s3://bucket/test";
let s3: S3Fixture;
let cluster: Cluster;

beforeAll(async () => {
  s3 = await S3Fixture.start(join(folder, "s3"));
  const checkpoints = { target: TARGET, every_secs: 3, keep: 1, s3: s3.section };
  const config = { checkpoints };
  const onlyBoots = { checkpoints: { ...checkpoints, every_secs: 0 } };
  const stranger = { checkpoints, gossip: { cluster_id: 9 } };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config },
    // This host has no peers, so its data can only come from the checkpoint.
    {
      name: "newcomer",
      kind: "worker",
      config: { checkpoints: { ...checkpoints, every_secs: 0 } },
    },
    { name: "stranger", kind: "worker", config: stranger },
    { name: "late", kind: "worker", bootstrap: ["worker"], config: onlyBoots },
  ]);
});
afterAll(async () => {
  await cluster.close();
  await s3.close();
  rmSync(folder, { recursive: true, force: true });
});

test("checkpoints are created on schedule, and only the newest are retained", async () => {
  await cluster.start("worker");
  const worker = cluster.host("worker");
  expect((await worker.logged("checkpoint-absent")).msg).toContain("no checkpoint for cluster 0");
  await worker.api("PUT", "/v1/apps/shop", { name: "shop" });
  for (let taken = 0; taken < 2; taken += 1) await nextLine(worker, "checkpoint-taken");
  expect(await worker.metric("patina_checkpoints_taken_total")).toBeGreaterThanOrEqual(2);
  expect(await worker.metric("patina_checkpoint_newest_timestamp_seconds")).toBeGreaterThan(1e9);
  expect(await worker.metric("patina_checkpoint_interval_seconds")).toBeGreaterThan(0);
  const { target } = await openTarget(TARGET, s3.config());
  const kept = await target.list();
  // A new checkpoint may have been uploaded just before the old one is deleted.
  expect([1, 2]).toContain(kept.length);
  await expect(verifyCheckpoint(target, kept[0]!.name)).resolves.toMatchObject({ clusterId: 0 });
  target.close();
});

test("a replica without a database boots from the newest checkpoint with a new actor ID", async () => {
  const worker = cluster.host("worker");
  const newcomer = cluster.host("newcomer");
  newcomer.start();
  await newcomer.logged("checkpoint-booted");
  await newcomer.ready();
  const { actor } = await worker.status();
  const status = await newcomer.status();
  expect(status.actor).not.toBe(actor);
  expect(status.heads[actor]).toBeGreaterThan(0);
  expect((await newcomer.api("GET", "/v1/apps/shop")).status).toBe(200);
});

test("restore switches a running replica to a checkpoint from the object store", async () => {
  const newcomer = cluster.host("newcomer");
  const { actor } = await newcomer.status();
  // Use a different prefix, so that scheduled retention does not delete this checkpoint.
  const place = ["s3://bucket/by-hand", "--config", newcomer.configFile];
  expect(await callPatina(["backup", ...place])).toMatchObject({ code: EXIT.ok });
  const from = newcomer.log.length;
  expect(await callPatina(["restore", "--yes", ...place])).toMatchObject({ code: EXIT.ok });
  await newcomer.logged("database-replaced", { from });
  await until("the replica has a new actor ID and the checkpoint's rows", async () => {
    const { status } = await newcomer.api("GET", "/v1/apps/shop");
    return status === 200 && (await newcomer.status()).actor !== actor;
  });
  await newcomer.end();
});

test.runIf(IS_FULL)(
  "a replica with another cluster ID starts empty and stores its checkpoints next to the existing ones",
  async () => {
    await cluster.start("stranger");
    const stranger = cluster.host("stranger");
    await stranger.logged("checkpoint-taken");
    expect((await stranger.api("GET", "/v1/apps/shop")).status).toBe(404);
    const { target } = await openTarget(TARGET, s3.config());
    const clusters = new Set((await target.list()).map(({ clusterId }) => clusterId));
    target.close();
    expect(clusters).toEqual(new Set([0, 9]));
    await stranger.end();
  },
);

test("while the object store is unreachable, replicas log a warning, keep serving and can start", async () => {
  const worker = cluster.host("worker");
  await s3.close();
  const failed = await nextLine(worker, "checkpoint-failed");
  expect(failed).toMatchObject({ level: "warn", code: "CHECKPOINT_STORE" });
  expect(await worker.metric("patina_checkpoints_failed_total")).toBe(1);
  await worker.ready();
  expect((await worker.api("PUT", "/v1/apps/more", { name: "more" })).status).toBe(200);
  const late = cluster.host("late");
  late.start();
  expect(await late.logged("checkpoint-boot-failed")).toMatchObject({ level: "warn" });
  await late.ready();
  await until("the late host has synced from the worker", async () => {
    return (await late.api("GET", "/v1/apps/more")).status === 200;
  });
  s3 = await S3Fixture.start(join(folder, "s3"));
});

/** Waits for the first log line with this event after the call. */
function nextLine(host: TestHost, event: string): ReturnType<TestHost["logged"]> {
  return host.logged(event, { from: host.log.length });
}
