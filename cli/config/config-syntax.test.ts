import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { z } from "zod";
import { isObject } from "#model/settings/setting-values.ts";
import { CONFIG_SYNTAX } from "#proxy/config/config-syntax.ts";
import { configFile } from "#proxy/config/config.ts";
import { path, pathOrStdout, pathOrUrl } from "#replica/config-fields.ts";
import { loadConfig } from "./config-file.ts";
import { unwrapped } from "./config-values.ts";

test("loadConfig warns with a position about globs and placeholders, without quoting a secret", () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "config-syntax-"));
  const file = join(directory.path, "patina.toml");
  const lines = [
    'db.path = "patina.db"',
    "gossip.standalone = true",
    'api.authz.bearer-token = "${API_TOKEN}"',
    'proxy.overload.exempt_paths = ["/health/*"]',
    'proxy.app_defaults.request_headers.x-ip = "{remote_host}"',
  ];
  writeFileSync(file, lines.join("\n"));
  const { warnings } = loadConfig({ file });
  expect(warnings.toSorted()).toEqual([
    expect.stringMatching(/:3:\d+: api\.authz\.bearer-token: variables are not expanded/),
    expect.stringMatching(/:4:\d+: proxy\.overload\.exempt_paths\.0: .* such as "\/health"/),
    expect.stringMatching(/:5:\d+: proxy\.app_defaults\.request_headers\.x-ip: .*X-Forwarded-For/),
  ]);
  expect(warnings.join()).not.toContain("API_TOKEN");
});

test("loadConfig rejects a default access rule that cannot work, with its position and the fix", () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "config-syntax-"));
  const file = join(directory.path, "patina.toml");
  const lines = [
    'db.path = "patina.db"',
    "gossip.standalone = true",
    'proxy.app_defaults.routes = [{match = {path = "/admin/*"}, respond = {status = 403}}]',
  ];
  writeFileSync(file, lines.join("\n"));
  expect(() => loadConfig({ file })).toThrow(
    /:3:\d+: proxy\.app_defaults\.routes\.0\.match\.0\.path: .*path_prefix: "\/admin"/,
  );
});

test("CONFIG_SYNTAX classifies every key that accepts another proxy's syntax", () => {
  expect(unclassified(configFile, CONFIG_SYNTAX, "")).toEqual([]);
  expect(unclassified(configFile, {}, "")).toContain(".proxy.overload.exempt_paths");
});

/** Skips the paths of files, whose variables are expanded and whose globs fail when they are opened. */
function unclassified(field: unknown, tree: unknown, key: string): string[] {
  const schema = unwrapped(field) as z.ZodType;
  const isFile = [path, pathOrStdout, pathOrUrl].some((one) => one === schema);
  if (isFile || (tree !== undefined && !isObject(tree)) || key === ".proxy.app_defaults") return [];
  if (schema instanceof z.ZodPipe && unwrapped(schema.in) instanceof z.ZodObject)
    return unclassified(schema.in, tree, key);
  if (schema instanceof z.ZodArray) return unclassified(schema.element, tree, key);
  if (schema instanceof z.ZodRecord) return unclassified(schema.valueType, tree, key);
  if (schema instanceof z.ZodObject) {
    return Object.entries(schema.shape).flatMap(([name, inner]) =>
      unclassified(inner, tree?.[name], `${key}.${name}`),
    );
  }
  const samples = ["/a/*", "a*", "$host", "a.test,b.test", "https://a.test/{uri}"];
  const isLoose = samples.some((text) =>
    [text, [text]].some((one) => schema.safeParse(one).success),
  );
  return isLoose ? [key] : [];
}
