import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import { z } from "zod";
import { configFile } from "#proxy/config/config.ts";
import { configKeys } from "#tests/repository/document-tables.ts";
import { type LoadedConfig, loadConfig } from "./config-file.ts";
import { schemaAt, unwrapped } from "./config-values.ts";
import { valueAt } from "./tables.ts";
import { overridesFromFlags } from "./overrides.ts";
import { unitOfKey } from "./typed-values.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-typed-"));
const file = join(folder, "patina.toml");
afterAll(() => rmSync(folder, { recursive: true }));

describe("values as people type them", () => {
  test.each<[string, unknown, unknown]>([
    ["proxy.response_timeout_ms", "30s", 30_000],
    ["proxy.response_timeout_ms", "1h 30 min", 5_400_000],
    ["proxy.response_timeout_ms", "45000", 45_000],
    ["proxy.drain_wait_ms", "0s", 0],
    ["proxy.outliers.ejection_ms", "1.5S", 1_500],
    ["watchdog.quarantine_ms", "1d", 86_400_000],
    ["proxy.tls.hsts_max_age_secs", "365 days", 31_536_000],
    ["perf.min_sync_backoff", "500ms", 0.5],
    ["proxy.body_bytes_max", "10MB", 10_000_000],
    ["proxy.head_bytes_max", "64 KiB", 65_536],
    ["proxy.buffers_bytes_max", "1TiB", 2 ** 40],
    ["gossip.max_mtu", "1.4kB", 1_400],
    ["gossip.uplink.bytes_per_second", "1MiB/s", 2 ** 20],
    ["proxy.http", ":8080", "0.0.0.0:8080"],
    ["gossip.addr", ":8787", "[::]:8787"],
    ["log.level", "INFO", "info"],
    ["proxy.tls.min_version", 1.3, "1.3"],
  ])("%s = %j is read as %j", (key, typed, value) => {
    const { config, warnings } = load(`${key} = ${JSON.stringify(typed)}`);
    expect(valueAt(config, key.split("."))).toBe(value);
    expect(warnings).toEqual([]);
  });

  test("units work in overrides and in tables of durations", () => {
    const overrides = overridesFromFlags(["proxy.idle_timeout_ms=2m", "fault.enabled=true"]);
    const { config } = load('fault.tcp_rtt_ms = { "192.0.2.1:80" = "0.1s" }', { overrides });
    expect(config.proxy.idle_timeout_ms).toBe(120_000);
    expect(config.fault.tcp_rtt_ms).toEqual({ "192.0.2.1:80": 100 });
  });

  test.each([
    ["proxy.response_timeout_ms", "10MB", "whole milliseconds, or a duration"],
    ["proxy.response_timeout_ms", "1,5s", "whole milliseconds, or a duration"],
    ["proxy.response_timeout_ms", "-5s", "whole milliseconds, or a duration"],
    ["proxy.response_timeout_ms", "2d", "at most 86400000 ms"],
    ["proxy.drain_wait_ms", "0.1ms", "whole milliseconds"],
    ["gossip.idle_timeout_secs", "1500ms", "whole seconds"],
    ["proxy.body_bytes_max", "30s", "bytes, or a size"],
    ["gossip.uplink.bytes_per_second", "100Mb/s", "bytes per second"],
    ["proxy.connections_max", "10k", "a value of type number"],
    ["gossip.external_addr", ":8787", "host:port"],
  ])("%s = %j is rejected", (key, typed, allowed) => {
    expect(() => load(`${key} = "${typed}"`)).toThrow(
      `${key}: found "${typed}"; allowed: ${allowed}`,
    );
  });

  test("a bare port is not a loopback address, so it is rejected for an open API", () => {
    expect(() => load('api = { addr = ":8081", authz.required = false }')).toThrow(
      'api.addr: found ":8081"; allowed: a loopback address',
    );
  });

  test("every numeric key whose description starts with a time or a size has a unit", () => {
    const measured = configKeys().filter(
      ({ key, description }) =>
        unwrapped(schemaAt(configFile, key.split("."))) instanceof z.ZodNumber &&
        /^(?:\w+ ){0,3}(?:timeout|delay|interval|seconds|days|size|memory)\b|^How long/i.test(
          description,
        ) &&
        !/^(?:Maximum )?(?:number|fraction)/i.test(description),
    );
    const withoutUnit = measured
      .map(({ key }) => key.split("."))
      .filter((path) => unitOfKey(schemaAt(configFile, path), path.at(-1) ?? "") === null);
    expect(measured.length).toBeGreaterThan(30);
    expect(withoutUnit).toEqual([]);
  });
});

describe("milliseconds that were probably meant as seconds", () => {
  test("the value is used as written, with a warning that shows both spellings", () => {
    const { config, warnings } = load("[proxy]\n  response_timeout_ms = 30");
    expect(config.proxy.response_timeout_ms).toBe(30);
    expect(warnings).toEqual([
      `${file}:3:3: proxy.response_timeout_ms: 30 means 30 milliseconds; write "30s" for` +
        ' seconds, or "30ms" to silence this warning',
    ]);
  });

  test.each([
    ['replica.tombstone_retention_secs = "1M"', ["minutes, not months", "less than an hour"]],
    ['replica.tombstone_retention_secs = "59m"', ["less than an hour"]],
    ['replica.tombstone_retention_secs = "1H"', []],
    ["replica.tombstone_retention_secs = 0", []],
    ['proxy.app_defaults.response_timeout_ms = "2 M"', ["minutes, not months"]],
    ['proxy.response_timeout_ms = "2MIN"', []],
    ['proxy.body_bytes_max = "1M"', []],
  ])("%s causes the warnings %j", (text, expected) => {
    expect(load(text).warnings).toEqual(expected.map((one) => expect.stringContaining(one)));
  });

  test("the warning for the value 1 uses the singular", () => {
    const { warnings } = load("proxy.response_timeout_ms = 1");
    expect(warnings).toEqual([expect.stringContaining("1 means 1 millisecond;")]);
  });

  test.each([
    ['proxy.idle_timeout_ms = "75"', 1],
    ["proxy.app_defaults.response_timeout_ms = 300", 1],
    ["db.transaction_ms = 60", 1],
    ['proxy.response_timeout_ms = "30ms"', 0],
    ["proxy.connect_timeout_ms = 250", 0],
    ["proxy.drain_wait_ms = 0", 0],
    ["watchdog.jitter_ms = 1", 0],
  ])("%s causes %i warnings", (line, count) => {
    expect(load(line).warnings).toHaveLength(count);
  });
});

describe("unknown keys", () => {
  test.each([
    ['[replica]\r\nregoin = "ams"', ':3:1: replica.regoin: unknown key; did you mean "region"?'],
    [
      'proxy = { response_timeout = "1s" }',
      ':2:11: proxy.response_timeout: unknown key; did you mean "response_timeout_ms"?',
    ],
    [
      "[log]\naccess_log = 1",
      ':3:1: log.access_log: unknown key; did you mean "proxy.access_log"?',
    ],
    [
      "[[proxy.tls.certificates]]\ncertfile = 1",
      ':3:1: proxy.tls.certificates.0.certfile: unknown key; did you mean "cert_file"?',
    ],
    [
      "[proxy.app_defaults]\nbody_timeuot_ms = 1",
      ':3:1: proxy.app_defaults.body_timeuot_ms: unknown key; did you mean "body_timeout_ms"?',
    ],
    ["zzz = 1", ":2:1: zzz: unknown key; remove it or check its spelling"],
  ])("%j is reported with its position and a suggestion", (text, message) => {
    expect(() => load(text)).toThrow(`${file}${message}`);
  });

  test("an unknown key in an override is reported under the flag's name", () => {
    expect(() => load("", { overrides: overridesFromFlags(["lgo.level=info"]) })).toThrow(
      '--set lgo.level: lgo: unknown key; did you mean "log"?',
    );
  });

  test("an agent's warning includes the suggestion", () => {
    expect(load('replica.regoin = "ams"', { mode: "agent" }).warnings).toEqual([
      `${file}:2:9: replica.regoin: unknown key, ignored; did you mean "region"?`,
    ]);
  });
});

/** Loads a config whose second line is `text`. */
function load(
  text: string,
  options: Omit<Parameters<typeof loadConfig>[0], "file"> = {},
): LoadedConfig {
  writeFileSync(file, `gossip.plaintext = true\n${text}\n`);
  return loadConfig({ file, ...options });
}
