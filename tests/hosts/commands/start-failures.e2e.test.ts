/**
 * Tests that each startup failure prints one clear line on stderr and exits with a specific code,
 * instead of printing a stack trace, hanging or restarting forever.
 */
import { execFileSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { canMount, runPatina, type ProcessExit } from "../../support/process-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

let cluster: Cluster;
let edge: TestHost;

beforeAll(async () => {
  cluster = await Cluster.create([{ name: "edge", kind: "edge" }]);
  edge = cluster.host("edge");
});

afterAll(async () => {
  await cluster.close();
});

describe("a port that is in use", () => {
  // The supervisor binds the HTTP port, and its own tests already cover that conflict.
  test.each(IS_FULL ? (["http", "api", "metrics"] as const) : (["metrics"] as const))(
    "exits with 4 for the %s port",
    async (name) => {
      const port = { http: edge.httpPort, api: edge.ports.api, metrics: edge.metricsPort }[name];
      const server = createServer().listen(port, "127.0.0.1");
      await once(server, "listening");
      onTestFinished(() => void server.close());
      expect(failureOf(await runEdge())).toEqual({
        code: EXIT.portInUse,
        line: expect.stringContaining(`:${port}`),
      });
    },
  );

  test("exits with 4 for the gossip port", async () => {
    const socket = createSocket("udp4").bind(edge.ports.gossip, "127.0.0.1");
    await once(socket, "listening");
    onTestFinished(() => void socket.close());
    expect(failureOf(await runEdge())).toEqual({
      code: EXIT.portInUse,
      line: expect.stringContaining(edge.gossip),
    });
  });
});

describe("an unusable certificate", () => {
  // `start-check.e2e` tests each message. `npm test` runs only one case through real processes.
  test.runIf(IS_FULL)("exits with 8 and names the config key if the file is missing", async () => {
    const ending = await runEdge("gossip.tls.cert_file=nowhere.pem");
    expect(failureOf(ending)).toEqual({
      code: EXIT.certificateUnreadable,
      line: expect.stringMatching(/gossip\.tls\.cert_file.*nowhere\.pem/),
    });
  });

  test("exits with 8 if the file is not a certificate", async () => {
    writeFileSync(join(edge.folder, "noise.pem"), "this is no certificate\n");
    const ending = await runEdge("gossip.tls.cert_file=noise.pem");
    expect(failureOf(ending)).toEqual({
      code: EXIT.certificateUnreadable,
      line: expect.stringContaining("certificate"),
    });
  });

  test.runIf(IS_FULL)("exits with 8 if the private key does not match", async () => {
    const ending = await runEdge("gossip.tls.key_file=client.key");
    expect(failureOf(ending)).toMatchObject({ code: EXIT.certificateUnreadable });
  });
});

describe("an unusable database", () => {
  test("exits with 6 and names the file if it is not a SQLite database", async () => {
    writeFileSync(join(edge.folder, "noise.db"), "noise ".repeat(2_000));
    expect(failureOf(await runEdge("db.path=noise.db"))).toEqual({
      code: EXIT.databaseCorrupt,
      line: expect.stringContaining("noise.db"),
    });
  });

  // The read-only directory test below covers the same code path in `npm test`.
  test.runIf(IS_FULL && canMount())("exits with 7 if the disk is full", async () => {
    const folder = join(cluster.folder, "full");
    mkdirSync(folder);
    execFileSync("mount", ["-t", "tmpfs", "-o", "size=64k", "tmpfs", folder]);
    onTestFinished(() => void execFileSync("umount", ["-l", folder]));
    const ending = await runEdge(
      `db.path=${folder}/patina.db`,
      `watchdog.state_folder=${edge.folder}/state`,
    );
    expect(failureOf(ending)).toMatchObject({ code: EXIT.diskFull });
  });
});

describe("a read-only database directory", () => {
  const isRoot = process.getuid?.() === 0;
  test.skipIf(isRoot && !canMount())("exits with 7 and names the database", async () => {
    const folder = join(cluster.folder, "read-only");
    mkdirSync(folder, { mode: 0o555 });
    if (isRoot) {
      execFileSync("mount", ["-t", "tmpfs", "-o", "ro", "tmpfs", folder]);
      onTestFinished(() => void execFileSync("umount", ["-l", folder]));
    }
    const state = `watchdog.state_folder=${edge.folder}/state`;
    expect(failureOf(await runEdge(`db.path=${folder}/patina.db`, state))).toEqual({
      code: EXIT.diskFull,
      line: expect.stringContaining(`${folder}/patina.db`),
    });
  });
});

describe("an unusable config", () => {
  test("exits with 2 and prints one line per error", async () => {
    const flags = ["--set", "proxy.threads=65", "log.level=loud", "gosip.addr=x"];
    const ending = await callPatina(["run", "--config", edge.configFile, ...flags]);
    expect(ending.code).toBe(EXIT.config);
    const lines = ending.stderr.trim().split("\n");
    expect(lines).toHaveLength(3);
    expect(lines.every((line) => line.startsWith("patina: "))).toBe(true);
  });

  test("exits with 2 and suggests --config if the file is missing", async () => {
    const ending = await callPatina(["run", "--config", join(edge.folder, "nowhere.toml")]);
    expect(ending.code).toBe(EXIT.config);
    expect(ending.stderr).toMatch(/^patina: .*nowhere\.toml.*--config\n$/);
  });

  test("exits with 2 if it has a listen address that is not local", async () => {
    const ending = await runEdge("proxy.http=192.0.2.1:8080");
    expect(failureOf(ending)).toEqual({
      code: EXIT.config,
      line: expect.stringContaining("192.0.2.1:8080"),
    });
  });
});

/** Runs the edge with config overrides and waits for it to exit. */
async function runEdge(...overrides: readonly string[]): Promise<ProcessExit> {
  const flags = overrides.length === 0 ? [] : ["--set", ...overrides];
  return await runPatina(["run", "--config", edge.configFile, ...flags]);
}

/**
 * Returns the exit code and the single error line. Several lines get a marker, so that the
 * assertion fails.
 */
function failureOf({ code, stderr }: ProcessExit): { code: number | null; line: string } {
  const lines = stderr.trim().split("\n");
  const isNotice = (line: string): boolean => /^\{"level":"(?:info|warn)"/.test(line);
  const errors = lines.filter((line) => !isNotice(line));
  return {
    code,
    line: errors.join("\n").includes("\n") ? `SEVERAL:\n${stderr}` : (errors[0] ?? ""),
  };
}
