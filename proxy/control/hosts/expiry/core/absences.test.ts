import { expect, test } from "vitest";
import { Absences, OBSERVED_MS, TURN_MS, type WatchedHost } from "./absences.ts";

test("only an ephemeral host expires, and only after it has been down for its whole expiry time", () => {
  const member = new Member([host("permanent", { expiryMs: null }), host("w")]);
  expect(member.run(9)).toEqual([]);
  member.run(1, { up: ["w"] });
  expect(member.run(10)).toEqual([]);
  expect(member.run(1)).toEqual(["w"]);
  expect(member.run(1_000)).toEqual([]);
  expect(member.absences.list(1_000_000)).toMatchObject([{ name: "permanent" }]);
});

test("an isolated or incomplete member expires nothing, and counts from zero afterwards", () => {
  const member = new Member([host("w")]);
  expect(member.run(100, { isReliable: false })).toEqual([]);
  expect(member.absences.list(90_000)).toHaveLength(1);
  expect(member.run(10)).toEqual([]);
  expect(member.run(1)).toEqual(["w"]);
});

test("the time for which the process was suspended does not count", () => {
  const member = new Member([host("w")]);
  member.run(2);
  member.nowMs += 3_600_000;
  expect(member.run(2)).toEqual([]);
});

test("a successor with the same name does not inherit its predecessor's absence", () => {
  const member = new Member([host("w")]);
  member.run(9);
  member.hosts = [host("w", { actorId: "successor" })];
  expect(member.run(9)).toEqual([]);
});

test("when many hosts vanish together, at most one expires per tick", () => {
  const member = new Member(Array.from({ length: 100 }, (_, at) => host(`w${at}`)));
  member.run(10);
  expect(member.run(20)).toHaveLength(20);
});

test("a member of a higher rank expires a host only after the others have stopped doing so", () => {
  const member = new Member(Array.from({ length: 50 }, (_, at) => host(`w${at}`)));
  while (member.hosts.length > 1) {
    expect(member.run(1, { rank: 1 })).toEqual([]);
    member.hosts.shift();
  }
  expect(member.run(TURN_MS / 1_000, { rank: 1 })).toEqual([]);
  expect(member.run(1, { rank: 1 })).toEqual(["w49"]);
});

test("a new member adopts a peer's duration for a host that it has never seen up, but still observes it first", () => {
  const long = { expiryMs: 86_400_000 };
  const member = new Member([host("old", long), host("seen", long)]);
  member.run(1, { up: ["seen"] });
  member.run(1);
  member.absences.adopt(new Map(["old", "seen"].map((id) => [id, long.expiryMs])));
  expect(member.run(OBSERVED_MS / 1_000 - 2)).toEqual([]);
  expect(member.run(100)).toEqual(["old"]);
});

function host(name: string, fields: Partial<WatchedHost> = {}): WatchedHost {
  return { name, actorId: name, kind: "worker", isUp: false, expiryMs: 10_000, ...fields };
}

class Member {
  readonly absences = new Absences();
  hosts: WatchedHost[];
  nowMs = 0;

  constructor(hosts: WatchedHost[]) {
    this.hosts = hosts;
  }

  /** Ticks once per second, and returns the names of the hosts that this member has expired. */
  run(seconds: number, { up = [] as string[], isReliable = true, rank = 0 } = {}): string[] {
    return Array.from({ length: seconds }).flatMap(() => {
      const hosts = this.hosts.map((one) => ({ ...one, isUp: up.includes(one.name) }));
      const due = this.absences.tick({ hosts, isReliable, rank }, (this.nowMs += 1_000));
      this.hosts = this.hosts.filter(({ name }) => name !== due?.name);
      return due?.name ?? [];
    });
  }
}
