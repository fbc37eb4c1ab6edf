import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";

test("cacheFolder returns a path that does not exist for a UID without a passwd entry", () => {
  const script = `
    import { syncBuiltinESMExports } from "node:module";
    import os from "node:os";
    os.homedir = () => { throw new Error("uv_os_homedir returned ENOENT"); };
    syncBuiltinESMExports();
    const { cacheFolder } = await import(${JSON.stringify(new URL("paths.js", import.meta.url).href)});
    console.log(cacheFolder({}));`;
  const args = ["--input-type=module", "--eval", script];
  expect(execFileSync(process.execPath, args, { encoding: "utf8" })).toMatch(/^\/nonexistent\//);
});
