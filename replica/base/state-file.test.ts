import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, test, vi } from "vitest";
import { objectWith, readStateFile, readStateFileSync } from "./state-file.ts";

const SCHEMA = objectWith<{ pid: number }>({ pid: "number" });
const readBlocking: typeof readStateFile = (...args) =>
  Promise.try(() => readStateFileSync(...args));

describe.each([
  ["readStateFile", readStateFile],
  ["readStateFileSync", readBlocking],
])("%s", (_name, read) => {
  test("returns null for a missing file, and the content of a valid one", async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-state-"));
    const path = join(directory.path, "state.json");
    expect(await read(path, SCHEMA, { onDamage: "throw" })).toBeNull();
    writeFileSync(path, '{"pid":7,"later":true}');
    expect(await read(path, SCHEMA, { onDamage: "throw" })).toEqual({ pid: 7, later: true });
  });

  test.each(["", '{"pid":', "null", "7", '{"pid":"7"}', "secret"])(
    "applies the damage policy to %j without quoting it",
    async (text) => {
      using directory = mkdtempDisposableSync(join(tmpdir(), "patina-state-"));
      const path = join(directory.path, "state.json");
      writeFileSync(path, text);
      const onDamage = vi.fn<() => void>();
      expect(await read(path, SCHEMA, { onDamage: "ignore" })).toBeNull();
      expect(await read(path, SCHEMA, { onDamage })).toBeNull();
      expect(onDamage).toHaveBeenCalledOnce();
      await expect(
        read(path, SCHEMA, { onDamage: "throw", onReadError: "ignore" }),
      ).rejects.toThrow(/^the content (is not valid JSON|has an unknown format)$/);
    },
  );

  test("does not treat a read error as damage", async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-state-"));
    const { path } = directory;
    await expect(read(path, SCHEMA, { onDamage: "ignore" })).rejects.toThrow("EISDIR");
    expect(await read(path, SCHEMA, { onDamage: "throw", onReadError: "ignore" })).toBeNull();
  });
});
