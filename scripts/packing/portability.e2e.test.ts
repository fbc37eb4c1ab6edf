import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { requirePortable } from "./portability.js";

test.each(["GLIBC_2.2.5", "GLIBC_2.4", "GLIBC_2.34"])(
  "requirePortable accepts a binary that needs %s",
  async (version) => {
    expect(await requirePortable(buildRelease(version))).toEqual(["lib/addon"]);
  },
);

test.each(["GLIBC_2.35", "GLIBC_2.100", "GLIBC_ABI_DT_RELR"])(
  "requirePortable rejects a binary that needs %s",
  async (version) => {
    await expect(requirePortable(buildRelease(version))).rejects.toThrow(
      `lib/addon needs ${version}.`,
    );
  },
);

test("requirePortable rejects a binary that searches a directory of the build host", async () => {
  const release = buildRelease("GLIBC_2.34", "-Wl,-rpath,$ORIGIN:/tmp/gcc/lib");
  await expect(requirePortable(release)).rejects.toThrow("but lib/addon searches /tmp/gcc/lib for");
});

/** Returns a directory with a text file, and a library that uses one symbol of this version. */
function buildRelease(version: string, ...flags: readonly string[]): string {
  const { path: cwd, remove } = mkdtempDisposableSync(join(tmpdir(), "patina-portability-"));
  onTestFinished(remove);
  mkdirSync(join(cwd, "release", "lib"), { recursive: true });
  writeFileSync(join(cwd, "release", "README"), "text");
  writeFileSync(join(cwd, "versions"), `${version} { provided; };`);
  const link = (input: string, args: readonly string[]) =>
    execFileSync("cc", ["-shared", "-fPIC", "-xc", "-", "-xnone", ...args], { cwd, input });
  link("void provided(void) {}", ["-Wl,--version-script=versions", "-o", "provider.so"]);
  const user = "void provided(void); void use(void) { provided(); }";
  link(user, ["provider.so", ...flags, "-o", "release/lib/addon"]);
  return join(cwd, "release");
}
