/** Runs the commands in a mount namespace in which a native binding is missing, as quiche's is on arm64. */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import { HAS_QUICHE } from "#replica/driver/quic/transport-fixture.ts";
import { canMount, runPatina } from "#tests/support/process-fixture.ts";
import { ROOT } from "#tests/support/source-tree.ts";
import { platformName } from "./paths.js";

const folder = mkdtempSync(join(tmpdir(), "patina-bindings-"));
const config = join(folder, "patina.toml");
writeFileSync(
  config,
  `db.path = "patina.db"
  gossip.addr = "127.0.0.1:0"
  gossip.tls = { cert_file = "cert.pem", key_file = "key.pem", ca_file = "ca.pem" }
  proxy.http = "127.0.0.1:0"
  api.addr = "127.0.0.1:0"
  telemetry.prometheus.addr = "127.0.0.1:0"\n`,
);

afterAll(() => rmSync(folder, { recursive: true, force: true }));

describe.runIf(canMount())("without the QUIC binding", () => {
  // On arm64, the binding's own directory does not exist.
  const binding = HAS_QUICHE ? `@matrixai/quic-${platformName()}` : "@matrixai/quic";
  const withoutAddon = { PATINA_HTTP3_ADDON: "off" };

  test.each([
    ["run", "--config", config],
    ["agent", "--config", config],
    ["check", "--config", config],
    ["demo", "--once"],
  ])(
    "and without ngtcp2, patina %s prints one line with both causes and exits with 3",
    async (...args) => {
      expect(await runWithout(binding, ["cli/cli.ts", ...args], withoutAddon)).toEqual({
        code: 3,
        stderr: expect.stringMatching(
          /^patina: .* native binding of @matrixai\/quic .*PATINA_HTTP3_ADDON.*\n$/,
        ),
      });
    },
  );

  test("and without ngtcp2, setup warns, and a command that starts no host still runs", async () => {
    expect(await runWithout(binding, ["bin/patina", "--version"], withoutAddon)).toEqual({
      code: 0,
      stderr: expect.stringMatching(/warning: .* native binding of @matrixai\/quic/),
    });
  });

  test("setup prints no warning if ngtcp2 is built", async () => {
    expect(await runWithout(binding, ["bin/patina", "--version"])).toEqual({ code: 0, stderr: "" });
  });

  test("two transports with the default backend exchange a message", async () => {
    const script = "replica/driver/quic/worker-fixture.ts";
    expect(await runWithout(binding, [script])).toEqual({ code: 0, stderr: "" });
  });
});

test("without ngtcp2, patina run exits with 3 if gossip.quic_backend selects it", async () => {
  const args = ["run", "--config", config, "--set", "gossip.quic_backend=ngtcp2"];
  expect(await runPatina(args, { env: { PATINA_HTTP3_ADDON: "off" } })).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/^patina: .*"ngtcp2" is unavailable.*PATINA_HTTP3_ADDON.*\n$/),
  });
});

test.runIf(canMount())("without SQLite's binding, setup names it and exits with 3", async () => {
  expect(await runWithout("better-sqlite3/prebuilds", ["bin/patina", "--version"])).toEqual({
    code: 3,
    stderr: expect.stringContaining("native binding of better-sqlite3"),
  });
});

test.each(["PATINA_CRSQLITE", "PATINA_SQL_DEADLINE"])(
  "without the library in %s, patina run exits with 3 before it starts the supervisor",
  async (variable) => {
    const env = { [variable]: join(folder, "missing.so") };
    expect(await runPatina(["run", "--config", config], { env })).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/^patina: .*missing\.so does not exist.*\n$/),
    });
  },
);

/** Runs an entry point while a directory in `node_modules` appears empty. */
function runWithout(
  directory: string,
  [entry = "", ...args]: readonly string[],
  variables: Readonly<Record<string, string>> = {},
): Promise<{ code: unknown; stderr: string }> {
  const script = 'mount -t tmpfs tmpfs "$0" && ip link set lo up && exec "$@"';
  const hidden = join(ROOT, "node_modules", directory);
  const command = ["-mn", "sh", "-c", script, hidden, process.execPath, join(ROOT, entry), ...args];
  return new Promise((resolve) => {
    execFile(
      "unshare",
      command,
      { cwd: folder, env: { ...process.env, ...variables }, timeout: RUN_MS_MAX },
      (error, _stdout, stderr) => resolve({ code: error === null ? 0 : error.code, stderr }),
    );
  });
}

/** Time after which a command that neither fails nor exits is stopped. */
const RUN_MS_MAX = 120_000;
