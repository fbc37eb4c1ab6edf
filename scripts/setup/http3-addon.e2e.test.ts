/** Tests the failures of the HTTP/3 addon's setup, with an empty cache and a fake cargo. */
import { execFile } from "node:child_process";
import {
  mkdirSync,
  mkdtempDisposableSync,
  readFileSync,
  readdirSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "vitest";

test("an archive with another checksum is not compiled, and setup continues without HTTP/3", async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), "patina-http3-setup-"));
  const registry = join(folder.path, "registry", "cache", "mirror");
  const cargo = `mkdir -p ${registry}; echo tampered > ${registry}/ngtcp2-sys-0.2.0.crate`;
  const { stdout, stderr } = await setUp(folder.path, cargo);
  expect(stdout).toBe("off\n");
  expect(stderr).toMatch(/HTTP\/3 is unavailable: \S+ does not match the pinned checksum/);
  expect(readdirSync(join(folder.path, "patina", "http3"))).toEqual([
    expect.stringMatching(/\.failed$/),
  ]);
});

test("after a failed download, the next setup repeats the warning without downloading again", async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), "patina-http3-setup-"));
  const calls = join(folder.path, "calls");
  const cargo = `echo call >> ${calls}; echo no network >&2; exit 1`;
  expect((await setUp(folder.path, cargo)).stderr).toMatch(
    /no network[^]*cargo could not download/,
  );
  expect(await setUp(folder.path, cargo)).toEqual({
    stdout: "off\n",
    stderr: expect.stringMatching(/cargo could not download.*Delete \S+ to retry now/),
  });
  expect(readFileSync(calls, "utf8")).toBe("call\n");
});

/** Runs the addon's setup in another process, which prints the result. `cargo` is a shell script. */
function setUp(folder: string, cargo: string): Promise<{ stdout: string; stderr: string }> {
  mkdirSync(join(folder, "bin"), { recursive: true });
  writeFileSync(join(folder, "bin", "cargo"), `#!/bin/sh\n${cargo}\n`, { mode: 0o755 });
  const module = JSON.stringify(join(import.meta.dirname, "http3-addon.js"));
  const script = `console.log(await (await import(${module})).ensureHttp3Addon({ nodePath: process.execPath }))`;
  const env = {
    PATH: [join(folder, "bin"), process.env["PATH"]].join(delimiter),
    XDG_CACHE_HOME: folder,
    CARGO_HOME: folder,
  };
  return promisify(execFile)(process.execPath, ["--input-type=module", "-e", script], { env });
}
