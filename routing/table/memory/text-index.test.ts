import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { ReaderEpochs } from "./reader-epochs.ts";
import { ROOT, TableMemory } from "./table-memory.ts";
import { TextIndex } from "./text-index.ts";

test("no insertion copies more than about a thousand records, however large the index is", () => {
  const { memory, add } = open();
  const thousands = new Uint8Array(30_000);
  for (const at of thousands.keys()) {
    memory.onProgress = () => (thousands[at] = (thousands[at] ?? 0) + 1);
    add(`k${at}`);
  }
  expect(new Set(thousands)).toEqual(new Set([0, 1]));
});

test.each([0.3, 0.9])(
  "a growing index keeps exactly its records if %f removals follow each insertion",
  (share) => {
    const { memory, index, add } = open();
    const epochs = new ReaderEpochs(ReaderEpochs.allocate(1));
    const random = createPrng(1);
    const keys: string[] = [];
    for (let at = 0; at < 30_000; at += 1) {
      keys.push(`k${at}`);
      add(`k${at}`);
      if (random.next() > share) continue;
      const record = index.find(keys.splice(random.below(keys.length), 1).join());
      if (record === 0) expect.unreachable("a record is missing");
      index.remove(record);
      memory.settle(epochs);
    }
    expect(index.size).toBe(keys.length);
    expect(Int32Array.from(index.records()).sort()).toEqual(
      Int32Array.from(keys, (key) => index.find(key)).sort(),
    );
  },
);

test("an index that is restored after every insertion still grows, and leaks no memory", () => {
  const uninterrupted = open();
  let restored = open();
  for (let at = 0; at < 2_500; at += 1) {
    uninterrupted.add(`k${at}`);
    restored.add(`k${at}`);
    const waiting = restored.memory.waiting();
    restored = open(new TableMemory(restored.memory.words.buffer as SharedArrayBuffer));
    restored.memory.reclaim(waiting);
  }
  uninterrupted.memory.reclaim(uninterrupted.memory.waiting());
  expect([...restored.index.records()]).toHaveLength(2_500);
  expect(restored.memory.bytesUsed).toBe(uninterrupted.memory.bytesUsed);
});

function open(memory = createMemory()) {
  const index = new TextIndex(memory, ROOT.apps, 0);
  const add = (key: string): void => {
    index.find(key);
    index.add(index.create());
  };
  return { memory, index, add };
}

function createMemory(): TableMemory {
  const memory = TableMemory.create({ bytesMax: 2 ** 22, salt: [1, 2] });
  // The allocator does not zero chunks.
  memory.words.fill(-1, memory.end);
  return memory;
}
