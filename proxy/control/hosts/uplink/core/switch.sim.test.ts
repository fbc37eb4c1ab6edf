import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { HOST, SimHost, type SimMember, World } from "./switch-fixture.ts";

test.each([
  ["a delete by the old member races with an update by the new one", null, 3],
  ["an update by the old member races with a delete by the new one", 9, null],
  ["an update by the old member would win the merge against the new member's", 9, 3],
  ["the old member deletes a machine that the host then restores unchanged", null, 1],
])("the cluster converges to the host's list when %s", (_, viaOld, viaNew) => {
  const world = new World(1);
  const host = new SimHost(world, [["m", 1]]);
  world.run(3_000);
  const old = memberOf(host);
  world.gossipDelayMs = (from) => (from === old ? 20_000 : 10);
  host.set("m", viaOld);
  host.set("late", 1);
  host.blocked.add(old);
  host.set("m", viaNew);
  host.set("late", null);
  world.run(40_000);
  expect(memberOf(host)).not.toBe(old);
  expectSettled(world, host);
});

test("the old member does not undo the new member's writes while the new lease is delayed", () => {
  const world = new World(1);
  const host = new SimHost(world, [["m", 1]]);
  world.run(3_000);
  const [old, before] = [memberOf(host), memberOf(host).writes];
  // A new member's first write is its lease.
  world.gossipDelayMs = (from) =>
    from !== old && from.book.get(HOST, from.name) && from.writes === 1 ? 4_000 : 10;
  host.blocked.add(old);
  host.set("m", null);
  world.run(20_000);
  expect(old.writes).toBe(before);
  expectSettled(world, host);
});

test("a host whose member dies silently is never declared down, and its machines are not rewritten", () => {
  for (let seed = 0; seed < 20; seed += 1) {
    const world = new World(seed);
    const host = new SimHost(world, [["m", 1]]);
    world.run(3_000 + 50 * seed);
    const before = world.writes;
    if (seed % 2 === 0) memberOf(host).kill();
    else host.blocked.add(memberOf(host));
    world.every(10, () => expect(world.members.every(isHostUp)).toBe(true));
    world.run(12_000);
    expect(world.writes - before).toBe(1);
  }
});

test("a host that loses power is declared down within ten seconds, also by a member that has restarted", () => {
  for (const isRestarted of [false, true]) {
    const world = new World(1);
    const host = new SimHost(world, [["m", 1]]);
    world.run(3_000);
    const member = memberOf(host);
    host.stop({ isSilent: true });
    if (isRestarted) member.restart();
    world.run(4_000);
    expect(world.members.every(isHostUp)).toBe(true);
    world.run(6_000);
    expect(world.members.some(isHostUp)).toBe(false);
    expect(member.contents()).toEqual(host.expected());
  }
});

test("of two copies of a host that connect together, one is rejected and the writes stop", () => {
  for (let seed = 0; seed < 20; seed += 1) {
    const world = new World(seed);
    const copies = [
      new SimHost(world, [["m", 1]], ["a"]),
      new SimHost(world, Object.entries({ m: 2, n: 2 }), seed % 2 ? ["a"] : ["b"]),
    ];
    world.run(15_000);
    const connected = copies.filter(({ current }) => current !== null);
    expect(connected).toHaveLength(1);
    expect(world.writes).toBeLessThan(12);
    expectSettled(world, connected[0]!);
  }
});

test("a copy at another address cannot take over during a restart, and yields when the original returns", () => {
  const world = new World(1);
  let host = new SimHost(world, [["live", 1]]);
  world.run(3_000);
  const copy = new SimHost(world, [["stale", 1]]);
  copy.isCertified = false;
  for (const gapMs of [3_000, 60_000, 200_000]) {
    host.stop();
    world.run(gapMs);
    const expected = (gapMs < 200_000 ? host : copy).expected();
    for (const member of world.members) expect(member.contents()).toEqual(expected);
    host = new SimHost(world, host.machines);
    world.run(10_000);
    expectSettled(world, host);
  }
});

test("a host moves to a member in its region when one returns, and away from an impaired member", () => {
  const world = new World(1);
  const [near] = world.members as [SimMember];
  near.kill();
  const host = new SimHost(world, [["m", 1]], ["a"]);
  world.run(10_000);
  expect(memberOf(host)).not.toBe(near);
  near.restart();
  world.run(65_000);
  expect(memberOf(host)).toBe(near);
  near.isImpaired = true;
  world.run(2_000);
  expect(memberOf(host)).not.toBe(near);
  for (const member of world.members) member.isImpaired = true;
  world.run(10_000);
  expectSettled(world, host);
});

test("after random changes, restores, restarts and partitions, every member has exactly the host's list", () => {
  for (
    let seed = 0;
    seed < roundsOf("PATINA_UPLINK_SEEDS", { usual: 60, full: 2_000 });
    seed += 1
  ) {
    const world = new World(seed);
    const { prng, members } = world;
    world.gossipDelayMs = () => (prng.below(4) === 0 ? prng.below(15_000) : prng.below(100));
    let host = new SimHost(world);
    let backup = [...host.machines];
    for (let step = 0; step < 80; step += 1) {
      const [dice, member] = [prng.below(20), host.current?.member ?? prng.pick(members)!];
      if (dice < 12) host.set(`m${prng.below(4)}`, dice < 4 ? null : prng.below(100));
      else if (dice < 14) member.close();
      else if (dice === 14) member.kill();
      else if (dice === 15) for (const one of members) one.restart();
      else if (dice === 16) host.blocked.add(member);
      else if (dice === 17) backup = [...host.machines];
      else {
        host.stop({ isSilent: prng.below(2) === 0 });
        host = new SimHost(world, dice === 18 ? backup : host.machines);
      }
      world.run(prng.below(2) === 0 ? 10 : prng.below(2_500));
    }
    host.blocked.clear();
    for (const member of members) if (!member.isUp) member.restart();
    world.run(90_000);
    expectSettled(world, host, `seed ${seed}`);
  }
});

/** Checks that all members have the host's list and consider it up, and that none writes any more. */
function expectSettled(world: World, host: SimHost, label = ""): void {
  const before = world.writes;
  world.run(20_000);
  expect(world.writes, label).toBe(before);
  for (const member of world.members) {
    expect(member.contents(), label).toEqual(host.expected());
    expect(member.book.holders.get(HOST), label).toMatchObject({
      isUp: true,
      member: memberOf(host).name,
    });
  }
}

function memberOf({ current }: SimHost): SimMember {
  if (current === null) throw new Error("the host is not connected");
  return current.member;
}

function isHostUp({ book }: SimMember): boolean {
  return book.holders.get(HOST)?.isUp === true;
}
