import { expect, test } from "vitest";
import { HostPresence } from "./host-presence.ts";
import { LeaseKeeper } from "./lease-keeper.ts";
import { LeaseBook } from "./leases.ts";
import { MachineMirror, WriteBudget } from "./machine-mirror.ts";
import { machineOf } from "./switch-fixture.ts";

const QUOTAS = { machinesMax: 2, rowsPerSecond: 1 };
const LEASE = { member: "a", epoch: 1, instance: "1", isCertified: true, isUp: true, rttMs: 2 };

test("a host that keeps sending but never responds to a ping is disconnected after a minute", () => {
  const keeper = createKeeper(new LeaseBook());
  keeper.open({ ...LEASE, rttMs: 1 }, 0);
  const mustClose = Array.from({ length: 60 }, () => {
    keeper.received();
    return keeper.tick();
  });
  expect(mustClose.indexOf(true)).toBe(59);
});

test("a member grants no new lease within a second of another member's", () => {
  const book = new LeaseBook();
  book.set("r", "a", LEASE, 5_000);
  expect(createKeeper(book).open({ ...LEASE, rttMs: 1 }, 5_900).kind).toBe("tooSoon");
  expect(createKeeper(book).open({ ...LEASE, rttMs: 1 }, 6_000).kind).toBe("accepted");
});

test("jitter in the round-trip time changes no lease, and a lasting change does", () => {
  const keeper = createKeeper(new LeaseBook());
  keeper.open({ ...LEASE, rttMs: 20 }, 0);
  for (let at = 0; at < 1_000; at += 1) keeper.measured(19 + (at % 3) * 40);
  expect(keeper.lease?.rttMs).toBe(20);
  for (let at = 0; at < 600; at += 1) keeper.measured(80);
  expect(keeper.lease?.rttMs).toBe(80);
});

test("a host that rotates through 50 members gains at most three allowances", () => {
  const [book, quotas] = [new LeaseBook(), { machinesMax: 100, rowsPerSecond: 20 }];
  const exhaust = (budget: WriteBudget): number => {
    let rows = 0;
    for (; budget.mayImport || budget.mayUpdate; rows += 1) budget.charge(1, "inserted");
    return rows;
  };
  let total = 0;
  for (let epoch = 1; epoch <= 50; epoch += 1) {
    total += exhaust(new WriteBudget(quotas, book.recentLeases("r", epoch * 1_000)));
    book.set("r", `member-${epoch}`, { ...LEASE, epoch }, epoch * 1_000);
  }
  expect(total).toBeLessThanOrEqual(3 * exhaust(new WriteBudget(quotas)));
  expect(book.recentLeases("r", 700_000)).toBe(0);
});

test("a delayed write is repeated when the budget allows, and a delete does not wait for it", () => {
  const budget = new WriteBudget(QUOTAS);
  budget.charge(15, "updated");
  const mirror = mirrorOf(budget, "m");
  mirror.listed(["m", "old"]);
  mirror.written(mirror.nextWrite()!, "delayed", 0);
  const removal = mirror.nextWrite()!;
  expect(removal).toMatchObject({ id: "old", machine: null });
  mirror.written(removal, "deleted", 100);
  expect(mirror.nextWrite()).toBeNull();
  budget.tick();
  const repeated = mirror.nextWrite()!;
  expect(repeated).toMatchObject({ id: "m", mayUpdate: true });
  mirror.written(repeated, "updated", 1);
  expect(mirror.drainResults().map(({ status }) => status)).toEqual(["delayed", "published"]);
});

test("a mirror writes nothing before the list ends, and deletes first if the stored machines exceed the quota", () => {
  const mirror = mirrorOf(new WriteBudget(QUOTAS), "m");
  expect(mirror.nextWrite()).toBeNull();
  mirror.listed(["x", "y", "z"]);
  expect(mirror.nextWrite()).toMatchObject({ id: "x", machine: null });
});

test("a later comparison of the IDs restores a machine that disappeared without a change", () => {
  const mirror = mirrorOf(new WriteBudget(QUOTAS), "m");
  mirror.listed(["m"]);
  mirror.written(mirror.nextWrite()!, "unchanged", 0);
  mirror.listed([]);
  expect(mirror.nextWrite()).toBeNull();
  mirror.pingSent();
  mirror.pongReceived();
  expect(mirror.nextWrite()).toMatchObject({ id: "m", machine: { id: "m" } });
});

test("a host whose member is down stays up while its machines accept connections", () => {
  const presence = new HostPresence();
  const statuses: boolean[] = [];
  const members = { isUp: () => false, rttMs: () => null };
  const run = (fromMs: number, isReachable: boolean): void => {
    for (let nowMs = fromMs; nowMs < fromMs + 20_000; nowMs += 1_000) {
      for (const output of presence.review("r", LEASE, members, nowMs)) {
        if (output.kind === "probe") presence.probed("r", isReachable);
        if (output.kind === "status") statuses.push(output.isDown);
      }
    }
  };
  run(0, true);
  expect(statuses).toEqual([false]);
  run(20_000, false);
  run(40_000, true);
  expect(statuses).toEqual([false, true, false]);
});

test("an edge estimates a host's distance through its member, and reports it once", () => {
  const [presence, members] = [new HostPresence(), { isUp: () => true, rttMs: () => 70 }];
  expect(presence.review("r", LEASE, members, 0)).toContainEqual({
    kind: "rtt",
    host: "r",
    rttMs: 72,
  });
  expect(presence.review("r", LEASE, members, 1_000)).toEqual([]);
});

test("an edge prefers the distance of a host's session to the estimate through its member", () => {
  const members = { isUp: () => true, rttMs: () => 70, sessionRttMs: () => 9 };
  const outputs = new HostPresence().review("r", LEASE, members, 0);
  expect(outputs).toContainEqual({ kind: "rtt", host: "r", rttMs: 9 });
});

test("a member does not write its former lease again after an expiry has deleted all leases", () => {
  const book = new LeaseBook();
  book.set("r", "b", LEASE, 0);
  book.set("r", "a", { ...LEASE, epoch: 2, isUp: false }, 0);
  const keeper = createKeeper(book);
  for (const member of ["a", "b"]) {
    book.set("r", member, null, 0);
    keeper.leasesChanged();
  }
  expect(keeper.unwritten).toBeNull();
});

function createKeeper(book: LeaseBook): LeaseKeeper {
  return new LeaseKeeper({ host: "r", self: "b", book, isMemberUp: () => true });
}

function mirrorOf(budget: WriteBudget, id: string): MachineMirror {
  const mirror = new MachineMirror(QUOTAS, budget);
  mirror.update({ id, seq: 1, machine: machineOf(id, 1), problem: null });
  return mirror;
}
