import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { loadConfig, type LoadedConfig } from "./config-file.ts";
import { ignoredKeyNote } from "./corrosion-config.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-corrosion-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("loadConfig translates Corrosion's key names and value formats without warnings", () => {
  const { config, warnings } = load(`
[api]
bind_addr = ["127.0.0.1:8080", "[::1]:8080"]
[admin]
uds_path = "/run/corrosion/admin.sock"
[gossip]
addr = "127.0.0.1:8787"
plaintext = true
`);
  expect(config).toMatchObject({
    api: { addr: ["127.0.0.1:8080", "[::1]:8080"] },
    admin: { path: "/run/corrosion/admin.sock" },
    gossip: { plaintext: true },
  });
  expect(config.gossip.tls).toBeUndefined();
  expect(warnings).toEqual([]);
});

test("every Corrosion alias of a key is accepted in the file and in the environment", () => {
  const named = { "api.authorization.bearer": "t", "api.authorization.bearer-token": "t" };
  const others = {
    "api.authz.bearer": "t",
    "gossip.bind_addr": "127.0.0.1:2",
    "telemetry.prometheus.bind_addr": "127.0.0.1:3",
    "consul.client.addr": "127.0.0.1:4",
    "admin.uds_path": "/run/a.sock",
    "api.bind_addr": "127.0.0.1:5",
  };
  const ours = {
    "api.authz.bearer-token": "t",
    "gossip.addr": "127.0.0.1:2",
    "telemetry.prometheus.addr": "127.0.0.1:3",
    "consul.client.address": "127.0.0.1:4",
    "admin.path": "/run/a.sock",
    "api.addr": "127.0.0.1:5",
  };
  const valuesOf = ({ config, warnings }: LoadedConfig): Record<string, unknown> => ({
    "api.authz.bearer-token": config.api.authz?.["bearer-token"],
    "gossip.addr": config.gossip.addr,
    "telemetry.prometheus.addr": config.telemetry.prometheus.addr,
    "consul.client.address": config.consul.client.address,
    "admin.path": config.admin.path,
    "api.addr": config.api.addr,
    warnings,
  });
  const lines = Object.entries(others).map(([key, value]) => `${key} = "${value}"`);
  const file = `gossip.plaintext = true\n${lines.join("\n")}\n`;
  expect(valuesOf(load(file))).toEqual({ ...ours, warnings: [] });
  for (const [key, token] of Object.entries(named)) {
    const text = `gossip.plaintext = true\n${key} = "${token}"\n`;
    expect(load(text).config.api.authz).toEqual({ "bearer-token": "t" });
  }
  const inCapitals = (key: string): string => key.toUpperCase().replaceAll(".", "__");
  const environment = Object.fromEntries(
    Object.entries(others).map(([key, value]) => [inCapitals(key), value]),
  );
  // The environment overrides the file, even if the two use different names for the key.
  const old =
    'gossip = { addr = "127.0.0.1:1", plaintext = true }\napi.authz.bearer-token = "old"\n';
  expect(valuesOf(load(old, { environment }))).toEqual({ ...ours, warnings: [] });
  const words = { GOSSIP__PLAINTEXT: "0", GOSSIP__COMPRESSION__ENABLED: "Yes" };
  expect(() => load(old, { environment: words })).toThrow(/gossip\.tls: .*certificates/);
  words.GOSSIP__PLAINTEXT = "on";
  expect(load(old, { environment: words }).config.gossip).toMatchObject({
    plaintext: true,
    compression: { enabled: true },
  });
  const small = { api__authorization__bearer: "12345" };
  expect(load(old, { environment: small }).config.api.authz).toEqual({ "bearer-token": "12345" });
});

test("setting a key under two aliases is an error that mentions both", () => {
  const text = 'api.authz.bearer-token = "a"\napi.authorization.bearer-token = "b"\n';
  expect(() => load(text, { mode: "agent" })).toThrow(
    /api\.authorization: is an alias of api\.authz, which is also set/,
  );
});

test("agent mode rejects an unknown key that looks security-related", () => {
  const head = "gossip.plaintext = true\n";
  for (const key of [
    "api.authorisation.bearer-token",
    "api.authz.bearer_token",
    "api.tokens",
    "gossip.tls.client_auth",
    "tls.cert_file",
  ]) {
    const start = (): unknown => load(`${head}${key} = "x"\n`, { mode: "agent" });
    const [section = "", name = ""] = key.split(".");
    expect(start, key).toThrow(
      new RegExp(`${section}(?:\\.${name})?.*: unknown key; (?:remove it|did you mean)`),
    );
  }
  const environment = { API__AUTHZ__TOKEN: "x" };
  expect(() => load(head, { mode: "agent", environment })).toThrow(
    /api\.authz\.token: unknown key/,
  );
});

test("a bare dict_file name is resolved against dict_dir, and any other path against the config file", () => {
  const fileOf = (keys: string): unknown =>
    load(`gossip.plaintext = true\n[gossip.compression]\n${keys}`).config.gossip.compression
      .dict_file;
  expect(fileOf('dict_dir = "/dicts"\ndict_file = "a.dict"')).toBe("/dicts/a.dict");
  expect(fileOf('dict_dir = "dicts"\ndict_file = "a.dict"')).toBe(join(folder, "dicts/a.dict"));
  expect(fileOf('dict_dir = "/dicts"\ndict_file = "./a.dict"')).toBe(join(folder, "a.dict"));
  expect(fileOf('dict_file = "a.dict"')).toBe(join(folder, "a.dict"));
});

test("gossip.broadcast accepts Corrosion's string and table formats", () => {
  const head = '[gossip]\naddr = "127.0.0.1:8787"\nplaintext = true\n';
  const method = (text: string): unknown => load(head + text).config.gossip.broadcast;
  expect(method("")).toMatchObject({ method: "gossip", prune_threshold: 1 });
  expect(method('broadcast = "gossip"')).toMatchObject({ method: "gossip" });
  expect(method('broadcast = "plumtree"')).toMatchObject({ method: "plumtree" });
  expect(method("[gossip.broadcast.plumtree]\nprune_threshold = 5")).toMatchObject({
    method: "plumtree",
    prune_threshold: 5,
  });
  expect(() => method('broadcast = "flood"')).toThrow(/gossip\.broadcast\.method/);
});

test("gossip.bootstrap accepts Corrosion's formats: with a DNS server, or without a port", () => {
  const bootstrap = (entries: string): unknown =>
    load(`[gossip]\naddr = "127.0.0.1:1"\nplaintext = true\nbootstrap = ${entries}`).config.gossip
      .bootstrap;
  expect(bootstrap('["ams.example:8787@192.0.2.53:5353", "192.0.2.1:8787"]')).toEqual([
    "ams.example:8787@192.0.2.53:5353",
    "192.0.2.1:8787",
  ]);
  expect(bootstrap('["ams.example", "ams.example@[2001:db8::53]:53", "a:1@::1"]')).toEqual([
    "ams.example:4001",
    "ams.example:4001@[2001:db8::53]:53",
    "a:1@::1",
  ]);
  for (const wrong of [
    "",
    "@",
    "a:1@",
    "a:1@dns.example",
    "a:1@1.1.1.1@1.1.1.1",
    "a:70000",
    "a:",
  ]) {
    expect(() => bootstrap(`["${wrong}"]`), wrong).toThrow(/gossip\.bootstrap\.0: .*host:port/);
  }
});

test("each ignored Corrosion key produces one warning that describes Patina's behaviour", () => {
  const { warnings } = load(`
[db]
cache_size_kib = -1048576
[gossip]
addr = "127.0.0.1:8787"
plaintext = true
disable_gso = true
allow_mixed_ip = true
client_addr_v4 = "0.0.0.0:0"
client_addr_v6 = "[::]:0"
broadcast = { plumtree = { prune_threshold = 3, eager_ratios = [50, 30, 20], ring_locked_radius = 2 } }
[perf]
partial_retries = 1
plumtree_send_queue_len = 30000
wal_threshold_mb = 5120
min_sync_backoff = 2
[reaper]
check_interval = 3600
[telemetry]
open-telemetry = "from_env"
`);
  expect(warnings.map((line) => line.slice(line.indexOf(": ") + 2)).toSorted()).toEqual([
    "db.cache_size_kib: Corrosion key, ignored: the SQLite page cache is fixed at 64 MiB",
    expect.stringMatching(/^gossip\.allow_mixed_ip: /),
    expect.stringMatching(/^gossip\.broadcast\.eager_ratios: /),
    expect.stringMatching(/^gossip\.broadcast\.ring_locked_radius: /),
    expect.stringMatching(/^gossip\.client_addr_v4: /),
    expect.stringMatching(/^gossip\.client_addr_v6: /),
    expect.stringMatching(/^gossip\.disable_gso: /),
    expect.stringMatching(/^perf\.partial_retries: /),
    expect.stringMatching(/^perf\.plumtree_send_queue_len: /),
    expect.stringMatching(/^perf\.wal_threshold_mb: /),
    expect.stringMatching(/^reaper: /),
    expect.stringMatching(/^telemetry\.open-telemetry: /),
  ]);
});

test("edge mode rejects a key that is unknown to both Patina and Corrosion", () => {
  const text = '[gossip]\naddr = "127.0.0.1:1"\nplaintext = true\nplain = 1\ndisable_gso = true\n';
  expect(() => load(text)).toThrow(/gossip\.plain: unknown key/);
  expect(() => load(text)).not.toThrow(/disable_gso/);
  expect(ignoredKeyNote("perf")).toBeNull();
});

test("a host in a plaintext cluster publishes its node row only if replica.node or publish_node is set", () => {
  const plaintext = '[db]\npath = "x.db"\n[gossip]\naddr = "127.0.0.1:1"\nplaintext = true\n';
  const publishes = (text: string): unknown =>
    load(text, { mode: "agent" }).config.replica.publish_node;
  expect(publishes(plaintext)).toBe(false);
  expect(publishes(`${plaintext}[replica]\npublish_node = true\n`)).toBe(true);
  expect(publishes(`${plaintext}[replica]\nnode = "a"\n`)).toBeUndefined();
});

test("agent mode ignores unknown keys in the file with a warning, but rejects them in flags", () => {
  const text = `
[db]
path = "/var/lib/corrosion/state.db"
extra = { inner = 1 }
[gossip]
addr = "127.0.0.1:1"
plaintext = true
plain = 1
disable_gso = true
[newer]
key = 1
`;
  const { config, warnings } = load(text, { mode: "agent" });
  expect(config.db.path).toBe("/var/lib/corrosion/state.db");
  expect(warnings.map((line) => line.slice(line.indexOf(": ") + 2)).toSorted()).toEqual([
    "db.extra: unknown key, ignored",
    expect.stringMatching(/^gossip\.disable_gso: Corrosion key, ignored: /),
    'gossip.plain: unknown key, ignored; did you mean "plaintext"?',
    "newer: unknown key, ignored",
  ]);
  const overrides = [{ key: "gosip.addr", value: "127.0.0.1:2", source: "--set" }];
  expect(() => load(text, { mode: "agent", overrides })).toThrow(/gosip: unknown key/);
  expect(() => load("[gossip]\naddr = 7\n", { mode: "agent" })).toThrow(/gossip\.addr/);
});

test("agent mode allows an unauthenticated public API, with one warning per address", () => {
  const text = `
[api]
addr = ["127.0.0.1:8080", "0.0.0.0:8081", "[2001:db8::1]:8080"]
authz.required = false
[gossip]
addr = "0.0.0.0:8787"
plaintext = true
`;
  const warnings = (options: Parameters<typeof load>[1]): unknown =>
    load(text, { mode: "agent", ...options }).warnings;
  expect(warnings({})).toEqual([
    expect.stringMatching(/corrosion\.toml: api\.addr: OPEN TO ALL: .*0\.0\.0\.0:8081/),
    expect.stringMatching(/OPEN TO ALL: .*\[2001:db8::1\]:8080/),
  ]);
  expect(warnings({ environment: { API__ADDR: "0.0.0.0:80" } })).toEqual([
    expect.stringMatching(/^API__ADDR: api\.addr: OPEN TO ALL: .*0\.0\.0\.0:80 /),
  ]);
  expect(load(text.replace("authz.required = false", ""), { mode: "agent" }).warnings).toEqual([]);
  expect(() => load(text)).toThrow(/api\.addr: found .*authz\.required/);
});

test("Corrosion's environment variables apply below Patina's, and unrelated variables are ignored", () => {
  const text = '[gossip]\naddr = "127.0.0.1:1"\nplaintext = true\n[api]\nbind_addr = "[::1]:1"\n';
  const { config, warnings } = load(text, {
    environment: {
      GOSSIP__ADDR: "127.0.0.1:2",
      GOSSIP__BOOTSTRAP: '["192.0.2.1:8787"]',
      PATINA__GOSSIP__ADDR: "127.0.0.1:3",
      API__BIND_ADDR: "127.0.0.1:4",
      ADMIN__UDS_PATH: "/run/a.sock",
      GOSSIP__ADDRESS: "x",
      GOSSIP: "x",
      DB__HOST: "x",
      LOG__LEVEL: "loud",
      PROXY__HTTP: "http://proxy.example",
      WATCHDOG__STEADY_MS: "soon",
    },
  });
  expect(config).toMatchObject({
    gossip: { addr: "127.0.0.1:3", bootstrap: ["192.0.2.1:8787"] },
    api: { addr: "127.0.0.1:4" },
    admin: { path: "/run/a.sock" },
    log: { level: "info" },
    proxy: { http: "0.0.0.0:8080" },
  });
  expect(warnings).toEqual([]);
  expect(() => load(text, { environment: { GOSSIP__ADDR: "ams" } })).toThrow(
    /^GOSSIP__ADDR: gossip\.addr: found "ams"/,
  );
});

test("replica.node defaults to the hostname, reduced to valid characters", () => {
  const { config } = load('[gossip]\naddr = "127.0.0.1:1"\nplaintext = true\n');
  expect(config.replica.node).toMatch(/^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/);
  expect(config.replica.region).toBe("");
});

function load(
  text: string,
  options: Omit<Parameters<typeof loadConfig>[0], "file"> = {},
): LoadedConfig {
  const file = join(folder, "corrosion.toml");
  writeFileSync(file, text);
  return loadConfig({ file, ...options });
}
