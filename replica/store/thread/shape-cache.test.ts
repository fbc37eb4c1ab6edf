import { expect, test } from "vitest";
import { packKey } from "../../core/wire/packed-key.ts";
import { type LocalCommit, SENTINEL } from "../../types.ts";
import type { MachineDocument } from "../write/objects.ts";
import { ShapeCache } from "./shape-cache.ts";

test("the cache forgets a deleted machine, so that its ID is treated like a new one", async () => {
  const cache = await cacheWith("m-1");
  await cache.duringWrite(Promise.resolve(commitOf("m-1", { cl: 2 })));
  expect(cache.willWrite(machine("m-1", "stopped"))).toBe(true);
});

test("a change of a machine that another write has created again is urgent", async () => {
  const cache = await cacheWith("m-1");
  await cache.duringWrite(Promise.resolve(commitOf("m-1", { cl: 3 })));
  expect(cache.willWrite(machine("m-1", "stopped"))).toBe(false);
});

test("a change of a machine that was written again during its deletion is urgent", async () => {
  const cache = await cacheWith("m-1");
  const deletion = cache.duringWrite(Promise.resolve(commitOf("m-1", { cl: 2 })));
  cache.willWrite(machine("m-1", "started"));
  await deletion;
  expect(cache.willWrite(machine("m-1", "stopped"))).toBe(false);
});

async function cacheWith(id: string): Promise<ShapeCache> {
  const cache = new ShapeCache(() => Promise.resolve({ shapes: [], next: null }));
  await cache.load();
  cache.willWrite(machine(id, "started"));
  return cache;
}

function machine(id: string, state: string): MachineDocument {
  return { id, appId: "shop", state, services: [], checks: [] } as unknown as MachineDocument;
}

/** Returns a commit with the sentinel of a machine's row. An even causal length deletes the row. */
function commitOf(id: string, { cl }: { cl: number }): { commit: LocalCommit } {
  const changes = [{ table: "machines", pk: packKey([id]), cid: SENTINEL, cl }];
  return { commit: { changesets: [{ changes }] } as unknown as LocalCommit };
}
