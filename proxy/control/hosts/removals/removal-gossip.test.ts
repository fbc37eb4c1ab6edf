import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { createAuthority, statementOf } from "../../../removals/removal-fixture.ts";
import { removalIdOf, signRemoval, type Removal } from "../../../removals/removal.ts";
import { RemovalGossip } from "./removal-gossip.ts";

const authority = createAuthority();
const removal = await signRemoval(statementOf("w"), [authority]);

test("a removal reaches 300 members within five ticks although a fifth of all messages is lost", () => {
  const cluster = new Cluster(300, 0.2);
  cluster.give("0", [removal]);
  cluster.tick(5);
  expect(cluster.counts()).toEqual(new Set([1]));
});

test("a member that was offline receives every removal, and passes on the one that only it has", async () => {
  const cluster = new Cluster(3, 0);
  const names = Array.from({ length: 70 }, (_, at) => `w${at}`);
  const many = await Promise.all(names.map((name) => signRemoval(statementOf(name), [authority])));
  cluster.offline.add("2");
  cluster.give("0", many);
  cluster.give("2", [removal]);
  cluster.tick(3);
  cluster.offline.clear();
  cluster.tick(3);
  expect(cluster.counts()).toEqual(new Set([71]));
});

test("members send nothing without removals, and one digest per tick once they agree", () => {
  const cluster = new Cluster(10, 0);
  cluster.tick(1);
  expect(cluster.tick(3)).toBe(0);
  cluster.give("0", [removal]);
  cluster.tick(12);
  expect(cluster.tick(1)).toBe(10);
});

test("a removal from a CA that is no longer trusted is not spread", async () => {
  const cluster = new Cluster(3, 0);
  cluster.tick(1);
  cluster.give("0", [await signRemoval(statementOf("w"), [createAuthority()])]);
  expect(cluster.tick(3)).toBe(0);
});

test("a member ignores forged, expired and malformed messages", async () => {
  const cluster = new Cluster(2, 0);
  const expired = await signRemoval(statementOf("w", { expiresAtMs: NOW_MS }), [authority]);
  const { gossip } = cluster.members.get("0")!;
  for (const text of [JSON.stringify({ ...removal, name: "edge" }), JSON.stringify(expired), "{"]) {
    for (const kind of [0, 1, 2, 9]) gossip.receive("1", Buffer.from([kind, ...Buffer.from(text)]));
  }
  gossip.receive("1", Buffer.alloc(0));
  expect(cluster.counts()).toEqual(new Set([0]));
});

const NOW_MS = Date.UTC(2030, 0);

class Cluster {
  readonly members = new Map<string, { gossip: RemovalGossip; held: Map<string, Removal> }>();
  readonly offline = new Set<string>();
  readonly #queue: (() => void)[] = [];

  constructor(size: number, lossRate: number) {
    const prng = createPrng(size);
    const ids = Array.from({ length: size }, (_, at) => String(at));
    for (const id of ids) {
      const send = (target: string, _topic: string, message: Uint8Array): boolean => {
        const deliver = () => this.members.get(target)?.gossip.receive(id, message);
        if (prng.next() >= lossRate) this.#queue.push(deliver);
        return true;
      };
      const members = () =>
        this.offline.has(id) ? [] : ids.filter((one) => one !== id && !this.offline.has(one));
      const gossip = new RemovalGossip({
        direct: { members, send },
        authorities: () => authority.trusted,
        onVerified: (one) => this.give(id, [one]),
        nowMs: () => NOW_MS,
        prng,
      });
      this.members.set(id, { gossip, held: new Map() });
    }
  }

  give(id: string, removals: readonly Removal[]): void {
    const { gossip, held } = this.members.get(id)!;
    const { size } = held;
    for (const one of removals) held.set(removalIdOf(one), one);
    if (held.size > size) gossip.update([...held.values()]);
  }

  /** Returns the number of messages that were delivered. */
  tick(count: number): number {
    let messages = 0;
    for (let tick = 0; tick < count; tick++) {
      for (const { gossip } of this.members.values()) gossip.tick();
      for (const deliver of this.#queue) deliver();
      messages += this.#queue.splice(0).length;
    }
    return messages;
  }

  counts(): Set<number> {
    return new Set([...this.members.values()].map(({ held }) => held.size));
  }
}
