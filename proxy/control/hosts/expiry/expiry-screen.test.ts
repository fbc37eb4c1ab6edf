import { expect, test } from "vitest";
import { EncodedChangeset } from "#replica/core/wire/encoded-changeset.ts";
import { packKey } from "#replica/core/wire/packed-key.ts";
import { type FullChangeset, SENTINEL } from "#replica/types.ts";
import { DEFERRED_TICKS, ExpiryScreen } from "./expiry-screen.ts";

test("a member defers a live host's expiry for a limited time and only once, and requests a renewal", () => {
  const { screen, state } = screenOf("other");
  screen.inspect([change("dead", 2), change("live", 3)]);
  expect(state.deferred).toEqual([]);
  screen.inspect([EncodedChangeset.of(change("live", 2))]);
  for (let tick = 0; tick < DEFERRED_TICKS; tick += 1) screen.tick();
  expect(state).toMatchObject({ deferred: [7], requested: "other", renewals: 0 });
  screen.tick();
  screen.inspect([change("live", 2)]);
  expect(state.deferred).toEqual([]);
});

test("a host defers its own expiry until a renewal has succeeded, and renews once for each expiry", async () => {
  const { screen, state } = screenOf("self");
  screen.inspect([change("live", 2)]);
  const tick = async (): Promise<void> => {
    screen.tick();
    await new Promise((resolve) => setImmediate(resolve));
  };
  for (let count = 0; count < 2 * DEFERRED_TICKS; count += 1) await tick();
  expect(state.deferred).toEqual([7]);
  [state.isWritable, state.renewals] = [true, 0];
  await tick();
  screen.add({ actorId: ACTOR, version: 7, name: "live" });
  await tick();
  expect(state).toMatchObject({ deferred: [], renewals: 1 });
});

function screenOf(writer: string) {
  const state = { deferred: [] as number[], requested: "", renewals: 0, isWritable: false };
  const screen = new ExpiryScreen({
    self: "self",
    writerOf: (name) => (name === "live" ? writer : null),
    defer: (versions) => (state.deferred = versions.map(({ version }) => version)),
    renew: async () => {
      state.renewals += 1;
      return state.isWritable;
    },
    requestRenewal: (target) => (state.requested = target),
  });
  return { screen, state };
}

function change(name: string, cl: number): FullChangeset {
  const row = { table: "nodes", pk: packKey([name]), cid: SENTINEL, val: null };
  const changes = [{ ...row, colVersion: cl, seq: 0, cl }];
  const seqs = { start: 0, end: 0 };
  return { kind: "full", actorId: ACTOR, version: 7, changes, seqs, lastSeq: 0, ts: 1n };
}

const ACTOR = "00000000-0000-4000-8000-000000000001";
