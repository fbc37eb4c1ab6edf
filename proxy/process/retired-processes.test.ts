import fs from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { expect, onTestFinished, test, vi } from "vitest";
import { createRetiredCheck } from "./retired-processes.ts";

test("checks for replaced processes use one file operation at a time while the disk is stalled", async () => {
  const listing = Promise.withResolvers<never[]>();
  const readdir = vi.spyOn(fs, "readdir").mockReturnValue(listing.promise);
  syncBuiltinESMExports();
  onTestFinished(() => {
    readdir.mockRestore();
    syncBuiltinESMExports();
  });
  const hasRetiredProcess = createRetiredCheck("/state", 1_000);
  const checks = Array.from({ length: 50 }, () => hasRetiredProcess());
  expect(readdir).toHaveBeenCalledOnce();
  listing.resolve([]);
  expect(new Set(await Promise.all(checks))).toEqual(new Set([false]));
  expect(readdir).toHaveBeenCalledTimes(2);
});
