import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Ajv } from "ajv";
import { afterEach, beforeEach, expect, test } from "vitest";
import { parse } from "yaml";
import { callPatina } from "#tests/support/command-fixture.ts";
import { ROOT } from "#tests/support/source-tree.ts";

let directory: string;
const write = (name: string, text: string) => writeFileSync(join(directory, name), text);
const checkPath = () => callPatina(["check", join(directory, "sites")]);
const checkConfig = () =>
  callPatina(["check", "--file-only", "--config", join(directory, "patina.toml")]);

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "patina-sites-"));
  mkdirSync(join(directory, "sites"));
  write("patina.toml", 'sources.files.path = "sites"');
  write("sites/a.yaml", "sites: [{hostnames: a.test, backends: 80}]");
});
afterEach(() => rmSync(directory, { recursive: true }));

test.each([
  ["invalid YAML", "apps: [{id: shop"],
  ["another file's hostname", "sites: [{hostnames: [b.test, a.test], backends: 81}]"],
])("patina check fails and names a file that has %s", async (_name, text) => {
  expect([(await checkPath()).code, (await checkConfig()).code]).toEqual([0, 0]);
  write("sites/b.yaml", text);
  for (const { code, stderr } of [await checkPath(), await checkConfig()]) {
    expect(code).not.toBe(0);
    expect(stderr).toContain("b.yaml");
  }
});

test("patina check warns about the access rules of an app whose ID is misspelled", async () => {
  const text =
    "apps: [{id: Shop, settings: {ip_allow: [10.0.0.0/8]}}]\nhostnames: [{id: b.test, app: shop}]";
  write("sites/b.yaml", text);
  for (const { stderr } of [await checkPath(), await checkConfig()])
    expect(stderr).toMatch(/app Shop has ip_allow.*did you mean "shop"/);
  write("sites/b.yaml", text.replace("Shop", "shop"));
  expect((await checkPath()).stderr).toBe("");
});

test("patina check names a file that is ignored because of its extension", async () => {
  for (const name of ["shop.example.com", "README.md", "a.yaml~"])
    write(`sites/${name}`, "sites: []");
  for (const { stderr } of [await checkPath(), await checkConfig()])
    expect(stderr.match(/[^/]+ is ignored, /g)).toEqual(["shop.example.com is ignored, "]);
});

test("patina check fails if the config does not allow a site's Unix socket", async () => {
  write("patina.toml", 'sources.files.path = "sites"\nrouting.socket_directories = ["/run/apps"]');
  write("sites/a.yaml", "sites: [{hostnames: a.test, backends: 'unix:/run/apps/a.sock'}]");
  expect((await checkConfig()).code).toBe(0);
  write("sites/a.yaml", "sites: [{hostnames: a.test, backends: 'unix:/srv/a.sock'}]");
  const { code, stderr } = await checkConfig();
  expect(code).not.toBe(0);
  expect(stderr).toContain("a.yaml: /srv/a.sock is outside routing.socket_directories");
});

test("patina check warns about an unset variable, and rejects one that the config does not allow", async () => {
  write(
    "sites/a.yaml",
    "expand_env: true\nsites: [{hostnames: a.test, backends: '${SITE_UNSET}'}]",
  );
  const rejected = await checkConfig();
  expect(rejected.code).not.toBe(0);
  expect(rejected.stderr).toContain("SITE_UNSET is not allowed");
  write("patina.toml", 'sources.files = { path = "sites", env = ["SITE_*"] }');
  for (const { code, stderr } of [await checkPath(), await checkConfig()])
    expect([code, stderr]).toEqual([0, expect.stringContaining("SITE_UNSET is not available")]);
});

test("the JSON Schema of sites accepts the examples, and rejects unknown and mistyped settings", async () => {
  const { stdout } = await callPatina(["config-schema", "--sites"]);
  const validate = new Ajv({ inlineRefs: false }).compile(JSON.parse(stdout));
  for (const file of ["docs/examples/sites.yaml", "deploy/machines.json"]) {
    validate(parse(readFileSync(join(ROOT, file), "utf8")));
    expect(validate.errors).toBeNull();
  }
  for (const fields of [{ basic_aut: [] }, { redirect_https: [] }])
    expect(validate({ sites: [{ hostnames: "a.test", ...fields }] })).toBe(false);
});
