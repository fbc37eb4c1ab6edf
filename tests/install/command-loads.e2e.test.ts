/** Limits the code that everyday commands load from the npm package, which determines most of their time. */
import * as fs from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { buildRuntime } from "#scripts/packing/code.js";
import * as paths from "#scripts/setup/paths.js";
import { sha256OfFile } from "#scripts/setup/stamps.js";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { freePortFlags } from "../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../support/process-fixture.ts";
import { until } from "../support/request-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

const directory = fs.mkdtempSync(join(tmpdir(), "patina-loads-"));
const [dist, config] = [join(directory, "dist"), join(directory, "host", "patina.toml")];
const carried = join(dist, "carried", paths.platformName());
const site = join(dirname(config), "sites", "shop.yaml");
const backend = createServer((_, response) => response.end());
let host: PatinaProcess | undefined;

beforeAll(async () => {
  await install();
  const [port, https, signer] = await freePorts(3);
  backend.listen(port, "127.0.0.1");
  fs.mkdirSync(dirname(config));
  const flags = [
    `--set=proxy.tls.addr=127.0.0.1:${https}`,
    `--set=signer.addr=127.0.0.1:${signer}`,
  ];
  await loadsOf("init", "--addr=127.0.0.1", ...flags, ...(await freePortFlags()));
  const sites = [{ hostnames: "shop.test", backends: `127.0.0.1:${port}`, tls: "internal" }];
  fs.writeFileSync(site, JSON.stringify({ sites }));
  const { output } = (host = start(["run"]));
  await until("the site has a certificate", () => output.stderr.includes("certificate-issued"));
}, 300_000);

afterAll(async () => {
  await host?.end();
  backend.close();
  fs.rmSync(directory, { recursive: true, force: true });
});

test.each([
  ["--version", 20, 200],
  ["--help", 20, 200],
  ["status", 75, 400],
  ["deploy shop.test", 50, 300],
  ["explain shop.test", 65, 350],
  ["apps list", 50, 300],
  ["check", 160, 2_100],
])("patina %s loads at most %d files with %d KB", async (command, filesMax, kilobytesMax) => {
  const files = await loadsOf(...command.split(" "));
  const kilobytes = files.reduce((sum, file) => sum + fs.statSync(file).size / 1_000, 0);
  expect(files.length).toBeGreaterThan(5);
  expect(files.length).toBeLessThanOrEqual(filesMax);
  expect(kilobytes).toBeLessThanOrEqual(kilobytesMax);
});

test("a command validates the config again only after a value has changed", async () => {
  const loadsSchema = async (): Promise<boolean> =>
    (await loadsOf("apps", "list")).some((file) => fs.readFileSync(file).includes("._zod"));
  const text = fs.readFileSync(config, "utf8");
  fs.writeFileSync(config, `# A comment.\n${text}`);
  expect(await loadsSchema()).toBe(false);
  fs.writeFileSync(config, `${text}\n[log]\nlevel = "warn"\n`);
  expect(await loadsSchema()).toBe(true);
  fs.writeFileSync(config, text);
});

test("the launcher runs setup again only after a native library has changed", async () => {
  const runsSetup = async (): Promise<boolean> =>
    (await loadsOf("--version")).includes(join(dist, "scripts/setup/setup.js"));
  expect(await runsSetup()).toBe(false);
  fs.utimesSync(join(carried, "sql-deadline"), 1, 1);
  expect([await runsSetup(), await runsSetup()]).toEqual([true, false]);
});

/** Creates the files of an installed package. */
async function install(): Promise<void> {
  const built = process.env["PATINA_TEST_BUNDLE"] ?? "off";
  const filter = (path: string): boolean => !path.endsWith("/carried");
  if (built === "off") await buildRuntime(dist);
  else fs.cpSync(built, dist, { recursive: true, filter });
  fs.cpSync(join(ROOT, "bin"), join(directory, "bin"), { recursive: true });
  fs.writeFileSync(join(directory, "package.json"), '{"type":"module"}');
  fs.symlinkSync(join(ROOT, "node_modules"), join(directory, "node_modules"));
  for (const [name, path = ""] of Object.entries({
    crsqlite: paths.crsqlitePath(),
    "sql-deadline": paths.sqlDeadlinePath(),
    "sockets-addon": paths.socketsAddonPath(),
    "http3-addon": paths.http3AddonPath(),
  })) {
    fs.cpSync(path, join(carried, name), { dereference: true });
    fs.writeFileSync(join(carried, `${name}.sha256`), sha256OfFile(path));
  }
}

function start(args: readonly string[], nodeFlags: readonly string[] = []): PatinaProcess {
  const unset = ["CRSQLITE", "SQL_DEADLINE", "SOCKETS_ADDON", "HTTP3_ADDON"];
  return startPatina(["--config", config, ...args], {
    launcher: ["env", ...unset.flatMap((name) => ["-u", `PATINA_${name}`])],
    command: [process.execPath, ...nodeFlags, join(directory, "bin", "patina")],
    env: { ...TOLERANT_CONFIG, XDG_CACHE_HOME: join(directory, "cache") },
  });
}

/** Runs a command, and returns the files that it has loaded. A second Node would not report any. */
async function loadsOf(...args: string[]): Promise<string[]> {
  const record = join(directory, "loaded");
  fs.writeFileSync(record, "");
  const hook = `process.getBuiltinModule("module").registerHooks({ load(url, context, next) {
    process.getBuiltinModule("fs").appendFileSync(${JSON.stringify(record)}, url + " ");
    return next(url, context);
  } })`;
  const flag = `--import=data:text/javascript,${encodeURIComponent(hook)}`;
  const { code, stderr } = await start(args, [flag]).ending;
  expect(code, stderr).toBe(0);
  const urls = fs.readFileSync(record, "utf8").split(" ");
  const files = urls.filter((url) => url.startsWith("file:")).map((url) => fileURLToPath(url));
  expect(files).toContain(join(dist, "cli", "cli.js"));
  return files;
}
