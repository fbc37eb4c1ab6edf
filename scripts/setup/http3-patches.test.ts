import { execFileSync } from "node:child_process";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { builtHttp3AddonPath, http3LibrariesFolder } from "#proxy/process/library-paths.js";
import { applyPatches } from "./http3-patches.js";

const PATCH = { file: "a.c", upstream: "abc1234", find: "f();\ng();", replace: "$& h();" };

test("applyPatches applies a patch of several lines to a file with CRLF line endings", () => {
  expect(patch("e();\r\nf();\r\ng();\r\n")).toBe("e();\nf();\ng(); h();\n");
});

test.each([
  [0, "f();"],
  [2, "f();\ng();f();\ng();"],
])("applyPatches throws if a patch for one place matches %i", (matches, text) => {
  expect(() => patch(text)).toThrow(`matches ${matches} places in a.c instead of 1`);
});

test("a changed patch changes the cache paths of the libraries and of the addon", () => {
  const module = new URL("../../proxy/process/library-paths.js", import.meta.url).href;
  const script = `
    import fs from "node:fs";
    import { syncBuiltinESMExports } from "node:module";
    const paths = await import(${JSON.stringify(module)});
    const read = fs.readFileSync;
    fs.readFileSync = (path) => (path.endsWith("http3-patches.js") ? "changed" : read(path));
    syncBuiltinESMExports();
    console.log(JSON.stringify([paths.http3LibrariesFolder(), paths.builtHttp3AddonPath()]));`;
  const args = ["--input-type=module", "--eval", script];
  const [libraries, addon] = JSON.parse(execFileSync(process.execPath, args, { encoding: "utf8" }));
  expect(libraries).not.toBe(http3LibrariesFolder());
  expect(addon).not.toBe(builtHttp3AddonPath());
});

function patch(text: string): string {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-patches-"));
  const path = join(directory.path, PATCH.file);
  writeFileSync(path, text);
  applyPatches(directory.path, [PATCH]);
  return readFileSync(path, "utf8");
}
