/**
 * Tests a real process whose disk stops accepting writes. Every write that was acknowledged with
 * 200 must survive.
 *
 * The tests set RLIMIT_FSIZE on the running process, which needs no privileges and also applies to
 * root. A limit of 0 simulates a read-only file system. A limit slightly above the WAL's size
 * simulates a disk that fills up during a transaction. If the tests can mount, they also put the
 * database on a small tmpfs and fill it.
 */
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, statfsSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { get, until, type TestResponse } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { canMount } from "../../support/process-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const ROOM_BYTES = 200_000;
const ROW_BYTES = 50_000;

let cluster: Cluster;
let host: TestHost;
let peer: TestHost;
/** Directory of the host's database. */
let folder: string;
const acknowledged: string[] = [];

beforeAll(async () => {
  cluster = await Cluster.create([
    { name: "host", kind: "worker", config: { db: { path: "./data/patina.db" } } },
    { name: "peer", kind: "worker", bootstrap: ["host"] },
  ]);
  host = cluster.host("host");
  peer = cluster.host("peer");
  folder = join(host.folder, "data");
  mkdirSync(folder);
  if (canMount()) execFileSync("mount", ["-t", "tmpfs", "-o", "size=24m", "tmpfs", folder]);
  await cluster.start("host", "peer");
  await until("the peer has joined", async () => (await peer.status()).members.length === 1);
});

afterAll(async () => {
  await Promise.all([host.end(), peer.end()]);
  if (canMount()) execFileSync("umount", ["-l", folder]);
  await cluster.close();
});

test.each([
  { disk: "that becomes read-only", take: () => limitFiles(0), give: liftLimit },
  // The full suite repeats the steps for other faults. The tests below also cover a full disk.
  ...(IS_FULL ? [{ disk: "that fills up", take: limitToRoom, give: liftLimit }] : []),
  ...(IS_FULL && canMount()
    ? [{ disk: "with no free space", take: fillDisk, give: emptyDisk }]
    : []),
])(
  "a disk $disk is reported, loses no acknowledged write, and recovers when writable again",
  async (given) => {
    expect((await write(host)).status).toBe(200);
    const from = host.log.length;
    given.take();
    const refused = await writeUntilRefused();
    expect(refused.status).toBe(507);
    expect(JSON.parse(refused.text)).toMatchObject({
      results: [{ error: expect.any(String) }],
      version: null,
    });
    const reason = expect.stringMatching(/patina\.db cannot be written: ./);
    expect(await host.logged("store-cannot-write", { from })).toMatchObject({
      level: "error",
      msg: reason,
    });
    expect(await host.status()).toMatchObject({ fault: reason });
    await until("/readyz returns 503", async () => (await readiness()).status === 503);
    expect(JSON.parse((await readiness()).text)).toMatchObject({ ready: false, reason });
    // The host still serves reads, and its peer still accepts writes.
    expect(await rowsIn(host)).toEqual(acknowledged.toSorted());
    expect((await write(peer)).status).toBe(200);

    given.give();
    await host.logged("store-writes-again", { from });
    await host.ready();
    expect(await host.status()).toMatchObject({ fault: null });
    expect((await write(host)).status).toBe(200);
    await expectAllEverywhere();
    await expectConsistent();
    const loggedEvents = host.log.slice(from).filter(({ event }) => event === "store-cannot-write");
    expect(loggedEvents).toHaveLength(1);
  },
);

// If mounting is possible, the next test covers a restart on a disk that is still full.
test.runIf(IS_FULL || !canMount())(
  "a replica killed while its disk is full restarts with every acknowledged write",
  async () => {
    limitToRoom();
    expect((await writeUntilRefused()).status).toBe(507);
    const from = host.log.length;
    // The limit is per process, so the replacement process can write again.
    process.kill(host.edgePid(), "SIGKILL");
    await host.logged("replica-started", { from });
    await host.ready();
    await expectConsistent();
    expect((await write(host)).status).toBe(200);
    await expectAllEverywhere();
  },
);

test.skipIf(!canMount())(
  "a replica that starts on a full disk reports it and waits for space instead of restarting in a loop",
  async () => {
    fillDisk();
    expect((await writeUntilRefused()).status).toBe(507);
    const from = host.log.length;
    process.kill(host.edgePid(), "SIGKILL");
    await host.logged("edge-bounced", { from });
    const bounced = host.log.length;
    await host.logged("store-cannot-write", { from: bounced });
    const pid = host.edgePid();
    await until("/readyz reports the fault", async () =>
      /patina\.db cannot be written/.test((await readiness()).text),
    );
    expect((await readiness()).status).toBe(503);

    emptyDisk();
    await host.logged("replica-started", { from: bounced });
    await host.ready();
    expect(host.edgePid()).toBe(pid);
    const loggedEvents = host.log.slice(bounced).map(({ event }) => event);
    expect(loggedEvents.filter((event) => event === "store-cannot-write")).toHaveLength(1);
    expect(loggedEvents).not.toContain("edge-bounced");
    expect((await write(host)).status).toBe(200);
    await expectAllEverywhere();
    await expectConsistent();
  },
);

test("SIGTERM shuts down cleanly while the disk rejects writes", async () => {
  limitFiles(0);
  expect((await writeUntilRefused()).status).toBe(507);
  host.signal("SIGTERM");
  expect((await host.ending()).code).toBe(0);
  host.start();
  await host.ready();
  expect((await write(host)).status).toBe(200);
  await expectAllEverywhere();
});

/** Inserts a row, and records its ID if the write was acknowledged. */
async function write(target: TestHost): Promise<TestResponse> {
  const id = `row-${sent++}`;
  const insert = "INSERT INTO apps (id, name, node_id) VALUES (?, ?, '')";
  const answer = await target.api("POST", "/v1/transactions", [
    [insert, [id, "x".repeat(ROW_BYTES)]],
  ]);
  if (answer.status === 200) acknowledged.push(id);
  return answer;
}

async function writeUntilRefused(): Promise<TestResponse> {
  for (;;) {
    const answer = await write(host);
    if (answer.status !== 200) return answer;
  }
}

/** Asserts that both hosts have exactly the acknowledged rows. */
async function expectAllEverywhere(): Promise<void> {
  await until("both hosts have converged", async () => {
    const statuses = await Promise.all([host.status(), peer.status()]);
    const [mine, theirs] = statuses.map(({ heads }) => heads);
    return isDeepStrictEqual(mine, theirs) && statuses.every(({ needs }) => needs === 0);
  });
  const expected = acknowledged.toSorted();
  expect([await rowsIn(host), await rowsIn(peer)]).toEqual([expected, expected]);
}

/** Asserts that the version bookkeeping in memory and on disk is consistent with the rows. */
async function expectConsistent(): Promise<void> {
  const args = ["sync", "check-bookie-consistency", "--config", host.configFile];
  expect(await callPatina(args)).toMatchObject({ code: 0 });
}

async function rowsIn(one: TestHost): Promise<string[]> {
  const { text } = await one.api("POST", "/v1/queries", "SELECT id FROM apps");
  return [...text.matchAll(/"(row-\d+)"/g)].map(([, id]) => id ?? "").toSorted();
}

function readiness(): Promise<TestResponse> {
  return get(host.metricsPort, "/readyz");
}

/** Returns the size of the WAL in bytes. */
function walBytes(): number {
  return statSync(join(folder, "patina.db-wal")).size;
}

/** Sets the maximum file size (RLIMIT_FSIZE) of the host's process. */
function limitFiles(bytes: number | "unlimited"): void {
  // Set only the soft limit, because a hard limit could not be raised again.
  execFileSync("prlimit", [`--fsize=${bytes}:`, "--pid", String(host.edgePid())]);
}

function limitToRoom(): void {
  limitFiles(walBytes() + ROOM_BYTES);
}

function liftLimit(): void {
  limitFiles("unlimited");
}

function fillDisk(): void {
  const { bavail, bsize } = statfsSync(folder);
  writeFileSync(join(folder, "ballast"), Buffer.alloc(bavail * bsize, 1));
}

function emptyDisk(): void {
  rmSync(join(folder, "ballast"));
}

let sent = 0;
