import * as fc from "fast-check";
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { hexToBytes, readVectors } from "#tests/support/wire-fixtures.ts";
import { decodeUniFrame } from "../wire/uni-payload.ts";
import { Plumtree } from "./plumtree.ts";
import { PLUMTREE_CORROSION, type PlumtreeConfig } from "./plumtree-types.ts";
import { actorId, change, member, sentMessages } from "./tree-fixture.ts";
import { BROADCAST_DEFAULTS, type BroadcastMember } from "./types.ts";

test("a local change is pushed to eager peers immediately and announced to lazy peers on the next tick", () => {
  const tree = createTree({ members: all(20) });
  tree.handle({ kind: "committed", changesets: [change(0, 1)] }, 0);
  const sent = sentMessages(tree.drain());
  expect(sent.map(({ target }) => target).toSorted()).toEqual(addresses(tree.links.eager));
  expect(sent.every(({ message }) => message.kind === "gossip" && message.round === 0)).toBe(true);
  expect(tree.deadlineMs()).toBe(150);
  tree.handle({ kind: "tick" }, 150);
  const announced = sentMessages(tree.drain());
  expect(announced.map(({ target }) => target).toSorted()).toEqual(addresses(tree.links.lazy));
  expect(announced[0]?.message).toEqual({
    kind: "iHave",
    sender: actorId(0),
    digests: [{ id: ID, round: 0 }],
  });
});

test("a change is relayed with its original bytes and the next round number, but not to its sender", () => {
  const tree = createTree({ self: 1, members: all(20) });
  const body = new Uint8Array([1, 0, 0, 0, 2, 0, 0, 0, 9, 9]);
  receive(tree, { from: 9, round: 4, body });
  const sent = sentMessages(tree.drain());
  expect(sent.length).toBeGreaterThan(0);
  expect(sent.map(({ target }) => target)).not.toContain(member(9).address);
  for (const { message } of sent) {
    expect(message).toMatchObject({ kind: "gossip", round: 5, sender: actorId(1) });
    expect(message.kind === "gossip" && message.body).toEqual({
      kind: "compressedChange",
      compressed: new Uint8Array([9, 9]),
    });
  }
});

test("a non-Plumtree broadcast is treated as the first hop (round 1) from the replica that wrote it", () => {
  const tree = createTree({ self: 5, members: all(20) });
  const changeset = change(1, 1);
  tree.handle({ kind: "received", changeset, payload: null, isNew: true }, 0);
  const rounds = sentMessages(tree.drain()).map(({ message }) =>
    message.kind === "gossip" ? message.round : -1,
  );
  expect(new Set(rounds)).toEqual(new Set([2]));
});

test("a missing announced message is requested after 150 ms, and from another announcer 75 ms later", () => {
  const tree = createTree({ members: all(20) });
  announce(tree, { from: 7, round: 3, nowMs: 0 });
  announce(tree, { from: 8, round: 4, nowMs: 10 });
  expect(tree.deadlineMs()).toBe(150);
  tree.handle({ kind: "tick" }, 150);
  expect(sentMessages(tree.drain())).toEqual([graftTo(7, 3)]);
  tree.handle({ kind: "tick" }, 225);
  expect(sentMessages(tree.drain())).toEqual([graftTo(8, 4)]);
  tree.handle({ kind: "tick" }, 300);
  expect(sentMessages(tree.drain())).toEqual([]);
  expect(tree.stats.plumtree.missing).toBe(0);
});

test("an announced message is not requested if it arrives in time by broadcast or sync", () => {
  let isKnown = false;
  const tree = createTree({ members: all(20), isKnown: () => isKnown });
  announce(tree, { from: 7, round: 3, nowMs: 0 });
  receive(tree, { from: 8, nowMs: 100 });
  tree.drain();
  announce(tree, { from: 7, round: 3, version: 2, nowMs: 0 });
  isKnown = true;
  tree.handle({ kind: "tick" }, 1000);
  expect(sentMessages(tree.drain()).filter(({ message }) => message.kind === "graft")).toEqual([]);
});

test("a Plumtree Graft makes its sender an eager (push) peer, and returns the requested messages with their original hop count", () => {
  const tree = createTree({ self: 5, members: all(60) });
  receive(tree, { from: 0, round: 2 });
  tree.drain();
  const asking = all(60).findLast(({ actorId: id }) => !tree.links.eager.includes(id));
  const sender = asking?.actorId ?? "";
  const requests = [
    { id: ID, round: 3 },
    { id: { ...ID, version: 99 }, round: 3 },
  ];
  tree.handle(
    { kind: "plumtree", message: { kind: "graft", sender, wantsPayloads: true, requests } },
    1,
  );
  const [answer, ...others] = sentMessages(tree.drain());
  expect(others).toEqual([]);
  expect(answer?.target).toBe(asking?.address);
  expect(answer?.message).toMatchObject({ kind: "gossip", round: 2, id: ID });
  expect(tree.links.eager).toContain(sender);
  expect(tree.stats.plumtree.payloadNotCached).toBe(1);
});

test("a Plumtree Prune moves its sender from the eager (push) peers to the lazy (announce-only) peers", () => {
  const tree = createTree({ members: all(20) });
  const sender = tree.links.eager[0] ?? "";
  tree.handle({ kind: "plumtree", message: { kind: "prune", sender, triggeredBy: null } }, 0);
  expect(tree.links.eager).not.toContain(sender);
  expect(tree.links.lazy).toContain(sender);
});

test("with Corrosion's settings, the sixth duplicate triggers a Prune, at most once per second per peer", () => {
  const tree = createTree({ self: 5, members: all(60), plumtree: PLUMTREE_CORROSION });
  for (let from = 10; from < 20; from += 1) receive(tree, { from });
  const prunes = sentMessages(tree.drain()).filter(({ message }) => message.kind === "prune");
  expect(prunes.map(({ target }) => target)).toEqual(
    [16, 17, 18, 19].map((n) => member(n).address),
  );
  expect(prunes[0]?.message).toEqual({ kind: "prune", sender: actorId(5), triggeredBy: ID });
  receive(tree, { from: 19 });
  expect(tree.stats.plumtree.pruneSuppressed).toBe(1);
});

test("with Corrosion's settings, a neighbour that is locked as an eager (push) peer is never pruned, and its Prunes are ignored", () => {
  const tree = createTree({ self: 5, members: all(60), plumtree: PLUMTREE_CORROSION });
  expect(tree.links.eager).toEqual(expect.arrayContaining([actorId(4), actorId(6)]));
  for (let from = 10; from < 17; from += 1) receive(tree, { from });
  tree.drain();
  receive(tree, { from: 4 });
  expect(tree.drain()).toEqual([]);
  const message = { kind: "prune", sender: actorId(4), triggeredBy: null } as const;
  tree.handle({ kind: "plumtree", message }, 0);
  expect(tree.links.eager).toContain(actorId(4));
});

test("neighbours that were locked as eager (push) peers remain lazy (announce-only) peers after they send a Prune", () => {
  const tree = createTree({ self: 5, members: all(60) });
  for (const n of [4, 6]) {
    const message = { kind: "prune", sender: actorId(n), triggeredBy: null } as const;
    tree.handle({ kind: "plumtree", message }, 0);
  }
  expect(tree.links.lazy).toEqual(expect.arrayContaining([actorId(4), actorId(6)]));
});

test("a peer that announces a message is made an eager (push) peer if its path is shorter by at least optimizationThreshold", () => {
  const plumtree = { ...PLUMTREE_CORROSION, optimizationThreshold: 3 };
  const tree = createTree({ self: 5, members: all(60), plumtree });
  receive(tree, { from: 10, round: 9 });
  tree.drain();
  announce(tree, { from: 11, origin: 0, round: 6, nowMs: 0 });
  expect(sentMessages(tree.drain())).toEqual([]);
  announce(tree, { from: 12, origin: 0, round: 5, nowMs: 0 });
  expect(sentMessages(tree.drain()).map(({ message }) => message)).toEqual([
    { kind: "graft", sender: actorId(5), wantsPayloads: false, requests: [] },
  ]);
});

test("an urgent change is sent immediately while ordinary changes wait to share a stream", () => {
  const tree = createTree({ members: all(2) });
  tree.handle({ kind: "committed", changesets: [change(0, 1)] }, 0);
  tree.drain();
  tree.handle({ kind: "committed", changesets: [change(0, 2)] }, 1);
  expect(tree.drain()).toEqual([]);
  const deletion = change(0, 3, { cid: "-1", cl: 2, val: null });
  tree.handle({ kind: "committed", changesets: [deletion] }, 1);
  const sent = sentMessages(tree.drain());
  expect(sent.map(({ isUrgent }) => isUrgent)).toEqual([true]);
});

test("a relay detects an urgent change itself and forwards it as urgent", () => {
  const tree = createTree({ self: 5, members: all(20) });
  receive(tree, { from: 0 });
  tree.drain();
  const changeset = change(1, 2, { cid: "-1", cl: 2, val: null });
  tree.handle({ kind: "received", changeset, payload: null, isNew: true }, 0);
  const sent = sentMessages(tree.drain());
  expect(sent.length).toBeGreaterThan(0);
  expect(sent.every(({ isUrgent }) => isUrgent)).toBe(true);
});

test("a leaving replica sends a Prune to each eager peer", () => {
  const tree = createTree({ members: all(20) });
  const { eager } = tree.links;
  tree.handle({ kind: "leave" }, 0);
  const sent = sentMessages(tree.drain());
  expect(sent.map(({ target }) => target).toSorted()).toEqual(addresses(eager));
  expect(sent[0]?.message).toEqual({ kind: "prune", sender: actorId(0), triggeredBy: null });
});

test("after a failed stream, its messages are announced to that peer only", () => {
  const tree = createTree({ members: all(3) });
  tree.handle({ kind: "committed", changesets: [change(0, 1)] }, 0);
  const [send] = tree.drain().filter((output) => output.kind === "send");
  tree.handle({ kind: "tick" }, 150);
  tree.drain();
  tree.handle({ kind: "sent", id: send?.id ?? 0, ok: false }, 200);
  tree.handle({ kind: "tick" }, 350);
  const sent = sentMessages(tree.drain());
  expect(sent.map(({ target, message }) => [target, message.kind])).toEqual([
    [send?.target, "iHave"],
  ]);
});

test("control messages from non-members are counted and ignored", () => {
  const tree = createTree({ members: all(20) });
  const before = tree.links;
  const sender = actorId(999);
  tree.handle({ kind: "plumtree", message: { kind: "prune", sender, triggeredBy: null } }, 0);
  const digests = [{ id: ID, round: 1 }];
  tree.handle({ kind: "plumtree", message: { kind: "iHave", sender, digests } }, 0);
  tree.handle({ kind: "tick" }, 1000);
  expect(tree.drain()).toEqual([]);
  expect(tree.links).toEqual(before);
  expect(tree.stats.plumtree.fromNonMembers).toBe(2);
});

test("Plumtree messages captured from Corrosion are accepted and their changes relayed", () => {
  const senders = new Set<string>();
  const decoded = readVectors<readonly { hex: string }[]>("broadcast-plumtree.json").map(
    ({ hex }) => {
      const frame = decodeUniFrame(hexToBytes(hex));
      if (!frame.ok || frame.value.payload.kind !== "plumtree") throw new Error("unreadable");
      senders.add(frame.value.payload.message.sender);
      return { message: frame.value.payload.message, body: frame.value.body };
    },
  );
  const members = [...senders].map((id, n) => ({ ...member(n + 1), actorId: id }));
  const tree = createTree({ members });
  for (const { message, body } of decoded) {
    if (message.kind !== "gossip") {
      tree.handle({ kind: "plumtree", message }, 0);
      continue;
    }
    if (message.body.kind !== "change") continue;
    const [changeset] = message.body.changesets;
    if (changeset === undefined) continue;
    const isNew = !tree.hasSeen(changeset);
    tree.handle({ kind: "received", changeset, payload: null, body, gossip: message, isNew }, 0);
  }
  expect(tree.stats.plumtree.fromNonMembers).toBe(0);
  expect(tree.stats.relayed).toBeGreaterThan(0);
  expect(tree.stats.plumtree.cacheEntries).toBe(tree.stats.relayed);
});

test("property: caches and queues stay within their limits for any sequence of peer messages", async () => {
  const limits = { cacheMax: 10, cacheBytesMax: 2000 };
  const numbers = fc.integer({ min: 1, max: 40 });
  const events = fc.array(
    fc.record({
      kind: fc.constantFrom("gossip", "iHave", "graft", "prune"),
      from: numbers,
      version: numbers,
    }),
    { maxLength: 200 },
  );
  await fc.assert(
    fc.property(events, (list) => {
      const tree = createTree({ members: all(30), plumtree: limits, laneBytesMax: 5000 });
      for (const [at, { kind, from, version }] of list.entries()) {
        const id = { ...ID, actorId: actorId(from % 7), version };
        const sender = actorId(from);
        if (kind === "gossip") receive(tree, { from, version, nowMs: at });
        else if (kind === "iHave") announce(tree, { from, version, round: 1, nowMs: at });
        else if (kind === "prune") {
          tree.handle({ kind: "plumtree", message: { kind, sender, triggeredBy: id } }, at);
        } else {
          const requests = [{ id, round: 1 }];
          const message = { kind: "graft", sender, wantsPayloads: true, requests } as const;
          tree.handle({ kind: "plumtree", message }, at);
        }
      }
      const { plumtree, backlogBytes } = tree.stats;
      expect(plumtree.cacheEntries).toBeLessThanOrEqual(10);
      expect(plumtree.missing).toBeLessThanOrEqual(10);
      expect(plumtree.eagerPeers + plumtree.lazyPeers).toBeLessThanOrEqual(30);
      expect(backlogBytes).toBeLessThanOrEqual(30 * 5000);
    }),
    { numRuns: 50 },
  );
});

const ID = {
  kind: "full",
  actorId: actorId(0),
  version: 1,
  seqs: { start: 0, end: 0 },
  lastSeq: 0,
} as const;

function all(count: number): BroadcastMember[] {
  return Array.from({ length: count }, (_, n) => member(n));
}

function addresses(ids: readonly string[]): string[] {
  return all(100)
    .filter(({ actorId: id }) => ids.includes(id))
    .map(({ address }) => address)
    .toSorted();
}

function createTree(options: {
  readonly self?: number;
  readonly members: readonly BroadcastMember[];
  readonly plumtree?: Partial<PlumtreeConfig>;
  readonly laneBytesMax?: number;
  readonly isKnown?: () => boolean;
}): Plumtree {
  const self = options.self ?? 0;
  const tree = new Plumtree(
    {
      ...BROADCAST_DEFAULTS,
      actorId: actorId(self),
      clusterId: 0,
      laneBytesMax: options.laneBytesMax ?? BROADCAST_DEFAULTS.laneBytesMax,
      plumtree: { ...BROADCAST_DEFAULTS.plumtree, ...options.plumtree },
    },
    { prng: createPrng(1), isKnown: options.isKnown ?? (() => false) },
  );
  tree.handle({ kind: "members", members: options.members }, 0);
  return tree;
}

function receive(
  tree: Plumtree,
  of: { from: number; round?: number; version?: number; nowMs?: number; body?: Uint8Array },
): void {
  const { from, round = 1, version = 1, nowMs = 0, body = null } = of;
  // The origin is replica 0, so the tree under test ignores this change if it is replica 0 itself.
  const changeset = change(0, version);
  const isNew = !tree.hasSeen(changeset);
  const gossip = { sender: actorId(from), round };
  tree.handle({ kind: "received", changeset, payload: null, body, gossip, isNew }, nowMs);
}

function announce(
  tree: Plumtree,
  of: { from: number; origin?: number; round: number; version?: number; nowMs: number },
): void {
  const { from, origin = 1, round, version = 1, nowMs } = of;
  const digests = [{ id: { ...ID, actorId: actorId(origin), version }, round }];
  tree.handle(
    { kind: "plumtree", message: { kind: "iHave", sender: actorId(from), digests } },
    nowMs,
  );
}

function graftTo(n: number, round: number) {
  const requests = [{ id: { ...ID, actorId: actorId(1) }, round }];
  const message = { kind: "graft", sender: actorId(0), wantsPayloads: true, requests };
  return { target: member(n).address, isUrgent: false, message };
}
