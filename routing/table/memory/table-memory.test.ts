import * as fc from "fast-check";
import { expect, test } from "vitest";
import { STREAM } from "./layout.ts";
import { ReaderEpochs } from "./reader-epochs.ts";
import { ROOT, TableFullError, TableMemory } from "./table-memory.ts";

const READERS = 3;

test("property: a freed chunk is reused only after every reader that could see it has finished its read", async () => {
  const step = fc.oneof(
    { weight: 3, arbitrary: fc.record({ allocate: fc.constantFrom(3, 20, 70) }) },
    { weight: 3, arbitrary: fc.record({ free: fc.nat() }) },
    { weight: 2, arbitrary: fc.record({ turn: fc.nat(READERS - 1) }) },
    { weight: 2, arbitrary: fc.constant({ settle: true }) },
  );
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 200 }), (steps) => {
      const memory = TableMemory.create({ bytesMax: 2 ** 12, salt: [1, 2] });
      const epochs = new ReaderEpochs(ReaderEpochs.allocate(READERS));
      const inUse: { at: number; length: number }[] = [];
      /** The words that each reader may be accessing, or null if the reader is idle. */
      const seenBy: (Set<number> | null)[] = Array.from({ length: READERS }, () => null);
      for (const one of steps) {
        if ("allocate" in one) {
          const { allocate: length } = one;
          const at = allocate(memory, length);
          if (at === null) continue;
          for (const seen of seenBy) {
            for (let word = at; word < at + length; word += 1)
              expect(seen?.has(word)).not.toBe(true);
          }
          const isApart = inUse.every(
            (other) => at + length <= other.at || other.at + other.length <= at,
          );
          expect(isApart).toBe(true);
          inUse.push({ at, length });
        } else if ("free" in one && inUse.length > 0) {
          const [{ at, length }] = inUse.splice(one.free % inUse.length, 1) as [(typeof inUse)[0]];
          memory.free(at, length);
        } else if ("turn" in one) {
          epochs.advance(one.turn);
          const words = inUse.flatMap(({ at, length }) =>
            Array.from({ length }, (_, word) => at + word),
          );
          seenBy[one.turn] = seenBy[one.turn] === null ? new Set(words) : null;
        } else if ("settle" in one) memory.settle(epochs);
      }
      seenBy.forEach((seen, reader) => seen !== null && epochs.advance(reader));
      for (const { at, length } of inUse) memory.free(at, length);
      memory.settle(epochs);
      expect(memory.bytesUsed).toBe(0);
    }),
  );
});

test("allocate throws TableFullError when memory is exhausted, and succeeds again after a free", () => {
  const memory = TableMemory.create({ bytesMax: 2 ** 12, salt: [1, 2] });
  const epochs = new ReaderEpochs(ReaderEpochs.allocate(1));
  const pieces: number[] = [];
  expect(() => {
    for (;;) pieces.push(memory.allocate(20));
  }).toThrow(new TableFullError(2 ** 12));
  memory.free(pieces[0] as number, 20);
  memory.settle(epochs);
  expect(memory.allocate(20)).toBe(pieces[0]);
});

/** Allocates a chunk, or returns null if the memory is full. */
function allocate(memory: TableMemory, length: number): number | null {
  try {
    return memory.allocate(length);
  } catch (error) {
    if (error instanceof TableFullError) return null;
    throw error;
  }
}

test("no two fields of the routing table's header (ROOT) share a memory word", () => {
  const ofStreams = Array.from({ length: STREAM.words * 2 - 1 }, (_, at) => ROOT.streams + 1 + at);
  const words = [...Object.values(ROOT), ...ofStreams];
  expect(new Set(words).size).toBe(words.length);
});
