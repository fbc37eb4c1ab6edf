import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { LogFile } from "./log-file.ts";

test("LogFile opens an existing file without O_CREAT, which blocks on a frozen file system", () => {
  const { path, openSync } = setUp();
  new LogFile(path).close();
  expect(openSync.mock.calls).toEqual([[path, fs.constants.O_WRONLY | fs.constants.O_APPEND]]);
});

test("LogFile drops lines on a read-only disk, and writes again after the disk has recovered", async () => {
  const { path, openSync } = setUp();
  const error = Object.assign(new Error("read-only file system"), { code: "EROFS" });
  openSync.mockImplementationOnce(() => {
    throw error;
  });
  const events: unknown[] = [];
  const file = new LogFile(path, (fault) => events.push(fault));
  onTestFinished(() => file.close());
  file.write(Buffer.from("lost\n"), () => events.push("dropped"));
  await file.checkRotation();
  file.write(Buffer.from("stored\n"), () => events.push("dropped"));
  while (file.isWriting) await new Promise((resolve) => setImmediate(resolve));
  expect(events).toEqual([error, "dropped"]);
  expect(fs.readFileSync(path, "utf8")).toBe("stored\n");
});

/** Creates an empty file, and spies on `openSync` until the test has finished. */
function setUp() {
  const directory = fs.mkdtempDisposableSync(join(tmpdir(), "patina-log-file-"));
  const path = join(directory.path, "access.log");
  fs.writeFileSync(path, "");
  const openSync = vi.spyOn(fs, "openSync");
  syncBuiltinESMExports();
  onTestFinished(() => {
    openSync.mockRestore();
    syncBuiltinESMExports();
    directory.remove();
  });
  return { path, openSync };
}
