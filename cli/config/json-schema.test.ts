import { Ajv } from "ajv";
import { parse } from "smol-toml";
import { expect, test } from "vitest";
import { configFile } from "#proxy/config/config.ts";
import { readTree } from "#tests/support/source-tree.ts";
import { configJsonSchema } from "./json-schema.ts";

const validate = new Ajv({ strict: true, allErrors: true }).compile(configJsonSchema());

test("the JSON Schema accepts the example configs and the config blocks in the manual", () => {
  const examples = readTree().flatMap(({ path, text }) => {
    if (/^docs\/examples\/[^/]+\.toml$/.test(path)) return [{ path, text }];
    const blocks = path.endsWith(".md") ? [...text.matchAll(/^```toml.*\n([^]*?)^```/gm)] : [];
    return blocks.map(([, block = ""]) => ({ path, text: block }));
  });
  // Other TOML blocks define apps and machines.
  const configs = examples.filter(({ text }) =>
    Object.keys(parse(text)).some((name) => name in configFile.shape),
  );
  expect(configs.length).toBeGreaterThan(10);
  const problems = configs.flatMap(({ path, text }) =>
    // A block may add to a table whose required keys are shown elsewhere.
    errorsOf(text).flatMap((error) => (error.endsWith("required") ? [] : `${path}: ${error}`)),
  );
  expect(problems).toEqual([]);
});

test("the JSON Schema accepts units, bare ports and any case", () => {
  const text = `log.level = "INFO"
    api.addr = [":8081"]
    gossip.uplink.bytes_per_second = "10MB/s"
    proxy = { http = ":8080", idle_timeout_ms = "1h 30min", body_bytes_max = "64KiB", tls.min_version = 1.3 }`;
  expect(errorsOf(text)).toEqual([]);
});

test.each([
  ['replica.regoin = "ams"', "/replica additionalProperties"],
  ["proxy.app_defaults.timeuot = 1", "/proxy/app_defaults additionalProperties"],
  ['proxy.idle_timeout_ms = "10MB"', "/proxy/idle_timeout_ms anyOf"],
  ["proxy.threads = 65", "/proxy/threads maximum"],
  ['log.level = "loud"', "/log/level anyOf"],
  ['api.tls.cert_file = "a.pem"', "/api/tls required"],
])("the JSON Schema rejects %s", (text, error) => {
  expect(errorsOf(text)).toContain(error);
});

function errorsOf(toml: string): string[] {
  validate(parse(toml));
  return (validate.errors ?? []).map(({ instancePath, keyword }) => `${instancePath} ${keyword}`);
}
