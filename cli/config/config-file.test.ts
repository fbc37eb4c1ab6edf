import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { z } from "zod";
import { PatinaError } from "#base/errors.ts";
import { configFile } from "#proxy/config/config.ts";
import { redactorOf } from "#replica/config-fields.ts";
import { loadConfig, stateFolderOf } from "./config-file.ts";
import { someField } from "./config-values.ts";
import { overridesFromFlags } from "./overrides.ts";
import { redactedConfig } from "./redacted-config.ts";

let folder: string;
let file: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-config-"));
  file = join(folder, "patina.toml");
  writeFileSync(file, VALID);
});

afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(folder, { recursive: true, force: true });
});

describe("loadConfig with a valid file", () => {
  test("fills in defaults and resolves relative paths against the file's directory", () => {
    const { config } = loadConfig({ file });
    expect(config.proxy).toMatchObject({ http: "0.0.0.0:8080", threads: availableParallelism() });
    expect(config.watchdog).toMatchObject({ steady_ms: 1_000, apply_ms: 2_000, boot_ms: 15_000 });
    expect(config.db.path).toBe(join(folder, "patina.db"));
    expect(config.gossip.tls?.client?.key_file).toBe(join(folder, "client.key"));
    expect(stateFolderOf(config)).toBe(join(folder, "state"));
  });

  test("warns about a DNS server only on a restricted host", () => {
    const dns = '[dns]\naddr = "127.0.0.1:5353"\n';
    const warningsOf = (text: string): string => {
      writeFileSync(file, text);
      return loadConfig({ file, mode: "agent" }).warnings.join("\n");
    };
    const files = 'ca_file = "ca.pem", cert_file = "host.pem", key_file = "host.key"';
    const uplink = `uplink = { members = ["192.0.2.1:8787"], ${files} }\n`;
    expect(warningsOf(uplink + dns)).toContain("dns.addr: a restricted host knows only its own");
    expect(warningsOf(uplink) + warningsOf(VALID + dns)).not.toContain("dns.addr");
  });

  test("uses a separate state directory if the default one belongs to another database", () => {
    const { config } = loadConfig({ file });
    const other = join(folder, "other.db");
    const inForce = JSON.stringify({ config: { db: { path: other } } });
    mkdirSync(join(folder, "state"));
    writeFileSync(join(folder, "state", "effective-config.json"), inForce);
    // The other database does not exist yet, so this looks like a database that was moved with its
    // state.
    expect(stateFolderOf(config)).toBe(join(folder, "state"));
    writeFileSync(other, "");
    expect(stateFolderOf(config)).toBe(join(folder, "state-patina"));
    expect(stateFolderOf({ ...config, db: { ...config.db, path: other } })).toBe(
      join(folder, "state"),
    );
  });

  test("expands ~ and variables in paths, unless the literal path exists", () => {
    vi.stubEnv("HOME", "/home/ada");
    writeFileSync(file, `${VALID}\n[db]\npath = "~/p.db"\nschema_paths = ["$HOME/s", "~"]\n`);
    const before = loadConfig({ file });
    expect(before.config.db).toMatchObject({
      path: "/home/ada/p.db",
      schema_paths: ["/home/ada/s", "/home/ada"],
    });
    expect(before.warnings).toEqual([]);
    mkdirSync(join(folder, "~"));
    writeFileSync(join(folder, "~", "p.db"), "");
    const { config, warnings } = loadConfig({ file });
    expect(config.db.path).toBe(join(folder, "~", "p.db"));
    expect(warnings[0]).toMatch(/toml: db\.path: found "~\/p\.db"; not expanded, because/);
  });

  test("takes proxy.threads from the file, then from the caller, then from the number of cores", () => {
    const threadsOf = (said: string, threads?: number): number => {
      writeFileSync(file, `${VALID}\n${said}\n`);
      return loadConfig({ file, ...(threads === undefined ? {} : { threads }) }).config.proxy
        .threads;
    };
    const cores = availableParallelism();
    expect([threadsOf(""), threadsOf("", cores + 1)]).toEqual([cores, cores + 1]);
    expect(threadsOf("[proxy]\nthreads = 0", cores + 1)).toBe(cores + 1);
    expect(threadsOf("[proxy]\nthreads = 3", cores + 1)).toBe(3);
  });

  test("changes the hash only when the effective config changes", () => {
    const { hash } = loadConfig({ file });
    writeFileSync(file, `${VALID}\n[log]\nlevel = "info" # the default\n`);
    expect(loadConfig({ file }).hash).toBe(hash);
    writeFileSync(file, `${VALID}\n[log]\nlevel = "warn"\n`);
    expect(loadConfig({ file }).hash).not.toBe(hash);
  });
});

describe("config overrides", () => {
  const environment = { PATINA__LOG__LEVEL: "warn", PATINA__PROXY__THREADS: "2", OTHER: "x" };

  test("environment variables override the file, and flags override both", () => {
    writeFileSync(file, `${VALID}\n[log]\nlevel = "debug"\n`);
    expect(loadConfig({ file, environment }).config.log.level).toBe("warn");
    const overrides = overridesFromFlags(["log.level=error"]);
    const { config } = loadConfig({ file, environment, overrides });
    expect(config).toMatchObject({ log: { level: "error" }, proxy: { threads: 2 } });
  });

  test("an invalid override is reported under the name of its flag or variable", () => {
    const lines = errorsOf({
      environment: { PATINA__PROXY__THREADS: "none" },
      overrides: overridesFromFlags(["log.level=loud"]),
    });
    expect(lines).toEqual([
      'PATINA__PROXY__THREADS: proxy.threads: found "none"; allowed: a value of type number',
      expect.stringMatching(/^--set log\.level: log\.level: found "loud"; allowed: .*"info"/),
    ]);
  });

  test("an override can set a key in a section that the file does not have", () => {
    const overrides = overridesFromFlags([
      "fault.enabled=true",
      "fault.stall_path=/x",
      "watchdog.allow_fault_injection=true",
    ]);
    expect(loadConfig({ file, overrides }).config.fault).toMatchObject({ stall_path: "/x" });
  });
});

describe("config errors", () => {
  test("all errors are reported together, each with file, key, actual value and allowed values", () => {
    writeFileSync(
      file,
      VALID.replace('region = "ams"', 'region = "a b"') +
        '\n[proxy]\nhttp = "8080"\nthreads = 65\n[log]\nlevel = "loud"\n',
    );
    expect(errorsOf()).toEqual([
      expect.stringMatching(/^.*patina\.toml: replica\.region: found "a b"; allowed: .*1 to 63/),
      `${file}: proxy.http: found "8080"; allowed: host:port, with an IPv6 host in brackets`,
      `${file}: proxy.threads: found 65; allowed: at most 64`,
      expect.stringMatching(/patina\.toml: log\.level: found "loud"; allowed: .*"debug"/),
    ]);
  });

  test("api.allowed_hosts rejects entries that cannot match a Host header", () => {
    const hosts = ["db.example", "*.example", "*", "[::1]", "http://a", "a:80", "*a", "::1", ""];
    writeFileSync(file, `${VALID}\n[api]\nallowed_hosts = ${JSON.stringify(hosts)}\n`);
    const places = errorsOf().map((line) => /allowed_hosts\S*: found \S+/.exec(line)?.[0]);
    expect(places).toEqual(
      hosts.slice(4).map((host, at) => `allowed_hosts.${at + 4}: found ${JSON.stringify(host)};`),
    );
  });

  test("misspelled keys and sections are reported as unknown", () => {
    writeFileSync(file, `${VALID}\n[proxy]\nhtpp = "0.0.0.0:80"\n[gosip]\naddr = "x"\n`);
    expect(errorsOf().toSorted()).toEqual([
      expect.stringMatching(/toml:\d+:1: proxy\.htpp: unknown key; did you mean "http"\?$/),
      expect.stringMatching(/toml:\d+:2: gosip: unknown key; did you mean "gossip"\?$/),
    ]);
  });

  test('a missing required key is reported as "found nothing"', () => {
    writeFileSync(file, VALID.replace('ca_file = "/etc/patina/ca.pem"', ""));
    expect(errorsOf()).toEqual([
      expect.stringMatching(/gossip\.tls\.ca_file: found nothing; allowed: /),
    ]);
  });

  test("a TOML syntax error includes the line and column", () => {
    writeFileSync(file, `${VALID}\nnot toml\n`);
    const line = VALID.split("\n").length + 1;
    expect(errorsOf()).toEqual([
      expect.stringMatching(new RegExp(`patina\\.toml:${line}:\\d+: not valid TOML: `)),
    ]);
  });

  test("all paths that cannot be expanded are reported together", () => {
    const paths = 'path = "~bob/p.db"\nschema_paths = ["a", "$PATINA_NOWHERE/s"]';
    writeFileSync(file, `${VALID}\n[db]\n${paths}\n`);
    expect(errorsOf()).toEqual([
      expect.stringMatching(/toml: db\.path: found "~bob\/p\.db"; allowed: a literal path/),
      expect.stringMatching(
        /toml: db\.schema_paths\.1: found .* PATINA_NOWHERE in the environment/,
      ),
    ]);
  });

  test("a db.path that names a directory is rejected with the fix", () => {
    writeFileSync(file, `${VALID}\n[db]\npath = "."\n`);
    expect(errorsOf()).toEqual([
      `${file}: db.path: found "."; allowed: a file, but ${folder} is a directory; add a file name to the path`,
    ]);
  });

  test.each([
    ["1000000000000000", "at most 4294967296"],
    ["1", "at least 16777216"],
  ])("a whole number out of range (%s) is reported with its limit", (value, limit) => {
    expect(withFlags(`proxy.table_bytes_max=${value}`)).toEqual([
      expect.stringContaining(`found ${value}; allowed: a whole number, ${limit}`),
    ]);
  });

  test("a UTF-16 file is reported as having the wrong encoding", () => {
    writeFileSync(file, VALID, "utf16le");
    expect(errorsOf()).toEqual([
      `${file}: the file is encoded as UTF-16 or UTF-32; save it as UTF-8`,
    ]);
  });

  test("a missing file fails with CONFIG_UNREADABLE and suggests --config", () => {
    const missing = join(folder, "nowhere.toml");
    const error = thrown(() => loadConfig({ file: missing }));
    expect(error.code).toBe("CONFIG_UNREADABLE");
    expect(error.message).toMatch(/nowhere\.toml: cannot be read: .*--config/);
  });
});

describe("secrets", () => {
  test("every key whose name suggests a secret is declared as a secret", () => {
    const open: string[] = [];
    const look = (schema: unknown, keys: string): void => {
      const isNamedSo = /(?:token|secret|password|passphrase|credential|key(?:_id)?)$/i.test(keys);
      const isDeclared = someField(schema, (field) => redactorOf(field) !== null);
      if (isNamedSo && !isDeclared) open.push(keys);
      for (const [name, field] of fieldsOf(schema)) look(field, `${keys}.${name}`);
    };
    look(configFile, "");
    expect(open).toEqual([]);
  });

  test("shownConfig redacts secrets and strips credentials and queries from URLs", () => {
    const overrides = overridesFromFlags([
      ...SECRETS,
      "checkpoints.target=s3://ada:SECRET@bucket/prefix",
      "checkpoints.s3.endpoint=https://ada:SECRET@s3.example/a?b=SECRET#SECRET",
      "alerts.webhook=https://ada:SECRET@hooks.example/services/SECRET",
    ]);
    const shown = redactedConfig(loadConfig({ file, overrides }).config);
    expect(JSON.stringify(shown)).not.toContain("SECRET");
    expect(shown).toMatchObject({
      api: { addr: "127.0.0.1:8081", authz: { "bearer-token": "[secret]" } },
      checkpoints: { target: "s3://bucket/prefix", s3: { endpoint: "https://s3.example/a" } },
      alerts: { webhook: "https://hooks.example/[secret]" },
    });
  });

  test.each([
    'api.authz="SECRET"',
    'api.authz=["SECRET"]',
    'api.authz={"bearer-token":["SECRET"]}',
    'api={"addr":"x","authz":{"bearer-tokn":"SECRET"}}',
    'consul="SECRET"',
    'consul.token={"SECRET":1}',
    "alerts.webhook=ada:SECRET@hooks.example",
    "checkpoints.s3.secret_access_key=SECRET",
    'replica.corrosion={"api":"ftp://ada:SECRET@host?SECRET","token":"SECRET"}',
  ])("the error for %s does not contain the secret", (flag) => {
    const errors = withFlags(flag);
    expect(errors).not.toEqual([]);
    expect(errors.join("\n")).not.toContain("SECRET");
  });
});

describe("config rules that involve several keys", () => {
  test.each(["0.0.0.0:8081", "192.0.2.1:8081", "[::]:8081"])(
    "an API on the non-loopback address %s requires a token",
    (at) => {
      const open = "api.authz.required=false";
      expect(withFlags(`api.addr=${at}`, open)).toEqual([
        expect.stringMatching(/api\.addr: found .*allowed: a loopback address, .*authz\.required/),
      ]);
      expect(withFlags(`api.addr=${at}`)).toEqual([]);
      expect(withFlags(`api.addr=${at}`, 'api.authz={"bearer-token":"x"}')).toEqual([]);
      const list = `api.addr=["127.0.0.1:8081","${at}"]`;
      expect(withFlags(list, open)).toEqual([
        expect.stringMatching(/api\.addr: .*a loopback address/),
      ]);
    },
  );

  test.each([
    ['["127.0.0.1:8081","8082"]', /api\.addr\.1: found "8082"; allowed: host:port/],
    ["[]", /api\.addr: found \[\]; allowed: at least one address/],
    ["8081", /api\.addr: found 8081; allowed: host:port, .*or a list of these/],
  ])("api.addr rejects %s", (addr, line) => {
    expect(withFlags(`api.addr=${addr}`)[0]).toMatch(line);
  });

  test("gossip.tls requires ca_file unless no certificates are verified", () => {
    const tls = (rest: object): string =>
      `gossip.tls=${JSON.stringify({ cert_file: "s.pem", key_file: "s.key", ...rest })}`;
    const client = { cert_file: "c.pem", key_file: "c.key" };
    const none = expect.stringMatching(/gossip\.tls\.ca_file: found nothing; .*insecure = true/);
    expect(withFlags(tls({}))).toEqual([none]);
    expect(withFlags(tls({ insecure: true, client }))).toEqual([none]);
    expect(withFlags(tls({ insecure: true }))).toEqual([]);
    expect(withFlags(tls({ ca_file: "ca.pem" }))).toEqual([]);
    expect(withFlags(tls({ ca_file: "ca.pem", insecure: true, client }))).toEqual([]);
    const verify_actor = true;
    expect(withFlags(tls({ ca_file: "ca.pem", client, verify_actor }))).toEqual([]);
    const unproved = [expect.stringMatching(/verify_actor: found true; .*only if ca_file/)];
    expect(withFlags(tls({ ca_file: "ca.pem", verify_actor }))).toEqual(unproved);
    expect(withFlags(tls({ ca_file: "ca.pem", client, insecure: true, verify_actor }))).toEqual(
      unproved,
    );
  });

  test.each(["gossip.addr=ams.example:8787", "gossip.external_addr=ams.example:8787"])(
    "%s is rejected because gossip requires an IP address",
    (flag) => {
      expect(withFlags(flag)).toEqual([expect.stringMatching(/allowed: an IP address and port/)]);
    },
  );

  test("gossip addresses are normalized to their canonical form", () => {
    const flags = ["gossip.addr=[0:0::0]:8787", "gossip.external_addr=[FD00:0::1]:8787"];
    const { config } = loadConfig({ file, overrides: overridesFromFlags(flags) });
    expect(config.gossip).toMatchObject({ addr: "[::]:8787", external_addr: "[fd00::1]:8787" });
  });

  test("a timeout longer than one day is rejected, so that timers cannot overflow", () => {
    expect(withFlags("proxy.response_timeout_ms=3000000000")).toEqual([
      expect.stringMatching(/proxy\.response_timeout_ms: .*at most 86400000 ms/),
    ]);
  });

  test("perf.max_sync_backoff cannot be less than perf.min_sync_backoff", () => {
    expect(withFlags("perf.min_sync_backoff=20")).toEqual([
      expect.stringMatching(/perf\.max_sync_backoff: .*at least min_sync_backoff/),
    ]);
  });

  test.each(["127.0.0.1:0", "[::1]:8081", "localhost:8081"])(
    "an API on the loopback address %s may be open",
    (at) => {
      expect(withFlags(`api.addr=${at}`, "api.authz.required=false")).toEqual([]);
    },
  );

  test.each(['fault.udp_rtt_ms={"127.0.0.1:1":5}', 'fault.tcp_rtt_ms={"[::1]:1":5}'])(
    "%s requires fault.enabled",
    (fault) => {
      expect(withFlags(fault)).toEqual([
        expect.stringMatching(
          /fault\.enabled: found .*allowed: true, because this section configures faults/,
        ),
      ]);
      expect(withFlags(fault, "fault.enabled=true")).toEqual([]);
    },
  );
});

describe("injected faults that stall or crash an edge", () => {
  test.each([
    "fault.stall_path=/x",
    "fault.livelock_path=/x",
    "fault.crash_path=/x",
    'fault.stall_row={"table":"machines","column":"region","value":"x"}',
  ])("%s requires watchdog.allow_fault_injection in addition to fault.enabled", (fault) => {
    expect(withFlags(fault, "fault.enabled=true")).toEqual([
      expect.stringMatching(/fault\.\w+: found .*refused unless watchdog\.allow_fault_injection/),
    ]);
    const allowed = "watchdog.allow_fault_injection=true";
    expect(withFlags(fault, "fault.enabled=true", allowed)).toEqual([]);
  });
});

function withFlags(...flags: readonly string[]): string[] {
  return errorsOf({ overrides: overridesFromFlags(flags) });
}

/** Returns the error lines from loading the config, or an empty array if it is valid. */
function errorsOf(options: Omit<Parameters<typeof loadConfig>[0], "file"> = {}): string[] {
  try {
    loadConfig({ file, ...options });
    return [];
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    expect(error.code).toBe("CONFIG_INVALID");
    return error.message.split("\n");
  }
}

function thrown(task: () => unknown): PatinaError {
  try {
    task();
  } catch (error) {
    if (error instanceof PatinaError) return error;
    throw error;
  }
  throw new Error("nothing was thrown");
}

/**
 * Returns the direct child fields of a Zod schema, looking through wrappers such as optional and
 * array.
 */
function fieldsOf(schema: unknown): [string, unknown][] {
  const { shape, ...parts } = (schema as z.ZodType).def as unknown as FieldParts;
  const { innerType, element, valueType, options = [] } = parts;
  const inside = [innerType, element, valueType, parts.in, parts.out, ...options];
  const within = inside.filter((one) => one !== undefined).flatMap(fieldsOf);
  return [...Object.entries(shape ?? {}), ...within];
}

interface FieldParts {
  readonly shape?: object;
  readonly innerType?: unknown;
  readonly element?: unknown;
  readonly valueType?: unknown;
  readonly in?: unknown;
  readonly out?: unknown;
  readonly options?: readonly unknown[];
}

const SECRETS = [
  'api.authz={"bearer-token":"SECRET"}',
  "consul.token=SECRET",
  'checkpoints.s3={"access_key_id":"SECRET","secret_access_key":"SECRET","session_token":"SECRET"}',
  'replica.corrosion={"api":"http://a:SECRET@b?SECRET","token":"SECRET","sql":{"machines":"SELECT 1","services":"SELECT 1","hostnames":"SELECT 1"}}',
];

const VALID = `
[gossip]
addr = "127.0.0.1:8787"
[gossip.tls]
cert_file = "server.pem"
key_file = "server.key"
ca_file = "/etc/patina/ca.pem"
client = { cert_file = "client.pem", key_file = "client.key" }
[replica]
node = "ams-1"
region = "ams"
`;
