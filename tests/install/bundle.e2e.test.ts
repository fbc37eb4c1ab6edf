/** Tests what bundling could break. `package.e2e.test.ts` tests the installation of the same code. */
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import * as library from "#cli/library/library.ts";
import { buildCode } from "#scripts/packing/code.js";
import { sourceHash } from "#base/source-hash.ts";
import { listStalls, readStall } from "#watchdog/stall-files.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { startPatina } from "../support/process-fixture.ts";
import { send, until } from "../support/request-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

const directory = fs.mkdtempSync(join(tmpdir(), "patina-bundle-"));
const dist = join(directory, "dist");

beforeAll(async () => {
  fs.symlinkSync(join(ROOT, "node_modules"), join(directory, "node_modules"));
  const release = process.env["PATINA_TEST_RELEASE"];
  if (!release) return await buildCode(dist);
  // Without its libraries, the copy is the same as the result of `buildCode`.
  const filter = (path: string): boolean => !path.endsWith("/dist/carried");
  fs.cpSync(join(release, "../dist"), dist, { recursive: true, filter });
}, 300_000);

afterAll(() => fs.rmSync(directory, { recursive: true, force: true }));

test("a crash report of the bundled edge names the source files, lines and functions", async () => {
  const [port] = (await freePorts(1)) as [number];
  const env = {
    ...TOLERANT_CONFIG,
    TMPDIR: directory,
    PATINA__PROXY__THREADS: "1",
    PATINA__WATCHDOG__ALLOW_FAULT_INJECTION: "true",
    PATINA__FAULT__ENABLED: "true",
    PATINA__FAULT__CRASH_PATH: "/crash",
  };
  const command = [process.execPath, join(dist, "cli/cli.js")];
  const proxy = startPatina(["proxy", "--to", "127.0.0.1:1", "--listen", `127.0.0.1:${port}`], {
    command,
    env,
  });
  try {
    await until(
      "the proxy is ready",
      () => proxy.output.stdout.includes("Ctrl-C") || proxy.hasEnded,
    );
    await expect(send(port, "/crash", { headers: { host: "localhost" } })).rejects.toThrow(
      /hang up|ECONNRESET/,
    );
    const state = fs.globSync(`${directory}/patina-proxy-*/state`)[0] ?? "";
    await until("the report is written", () => listStalls(state).length > 0);
    const report = readStall(state, listStalls(state)[0] ?? "");
    const frames =
      report.ok && report.value.stack.kind === "javascript" ? report.value.stack.frames : [];
    const [thrower, caller] = frames.map(({ url, line, function: name }) => {
      const code = url.startsWith("node:") ? "" : fs.readFileSync(join(ROOT, url), "utf8");
      return `${url} ${name} ${code.split("\n")[line - 1]?.trim()}`;
    });
    expect(thrower).toMatch(/^proxy\/data-plane\/fault\.ts crash throw new Error/);
    expect(caller).toMatch(/^proxy\/data-plane\/fault\.ts \S*pick .*crash_path was requested/);
    expect(frames.map((frame) => frame.function).join()).toMatch(/#[a-z]\w{3,}/);
  } finally {
    await proxy.end();
  }
});

test("every chunk can be imported, and the library has all its exports", async () => {
  const urls = [...fs.globSync(`${dist}/chunks/*.js`), join(dist, "cli/library/library.js")];
  const script = `
    let last;
    for (const url of process.argv.slice(1)) last = await import(url);
    console.log(Object.keys(last).join());`;
  const args = [
    "--input-type=module",
    "-e",
    script,
    ...urls.map((path) => pathToFileURL(path).href),
  ];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(stdout.trim()).toBe(Object.keys(library).toSorted().join());
});

test("the bundle identifies its builds of the routing table and the supervisor as the checkout does", () => {
  for (const name of ["routing", "watchdog"]) {
    expect(sourceHash(join(dist, name))).toBe(sourceHash(join(ROOT, name)));
  }
});

test.each([
  ["cli/cli.js", /zod|undici|better-sqlite3/],
  ["cli/quick-proxy/proxy-main.js", /zod|undici|better-sqlite3/],
  ["proxy/edge-main.js", /zod|undici/],
  ["proxy/process/relay/relay-main.js", /zod|undici|better-sqlite3/],
  ["proxy/process/threads/data-plane-thread.js", /zod|undici|better-sqlite3/],
])("%s does not load %s at startup", (entry, unwanted) => {
  const files = new Set([join(dist, entry)]);
  for (const file of files) {
    const code = fs.readFileSync(file, "utf8");
    const specifiers = [...code.matchAll(/\b(?:from|import) ?"([^"]+)"/g)].map(
      ([, name = ""]) => name,
    );
    // A chunk's hash can contain any letters.
    const names = specifiers.map((name) => name.replace(/[\w-]{8}\.js$/, ""));
    // The code of zod is part of the chunks.
    expect([...names, code.includes("._zod") ? "zod" : ""].join(), file).not.toMatch(unwanted);
    for (const name of specifiers) if (name.startsWith(".")) files.add(join(dirname(file), name));
  }
  expect(files.size).toBeGreaterThan(1);
});
