/**
 * Runs the Corrosion binary in `PATINA_CORROSION_BIN`, as a node or as a CLI, for end-to-end tests.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { createWriteStream, existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { onTestFinished } from "vitest";
import { joinHostPort } from "#base/net/host-port.ts";
import { until, type TestResponse } from "../../support/request-fixture.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";

const binary = process.env["PATINA_CORROSION_BIN"];
/** Whether a Corrosion binary is configured. Tests that need it are skipped otherwise. */
export const hasCorrosion = binary !== undefined && existsSync(binary);
if (binary !== undefined && !hasCorrosion) {
  throw new Error(
    `PATINA_CORROSION_BIN: ${binary} does not exist; set it to the path of a Corrosion binary`,
  );
}

/** A Corrosion node that uses the directory and ports of a test host. */
export class CorrosionNode {
  readonly host: TestHost;
  readonly #configFile: string;
  #child: ChildProcess | null = null;
  #ended: Promise<unknown> = Promise.resolve();

  constructor(host: TestHost, config: string) {
    this.host = host;
    this.#configFile = join(host.folder, "corrosion.toml");
    writeFileSync(this.#configFile, config);
  }

  start(): void {
    const child = spawn(binary ?? "", ["-c", this.#configFile, "agent"], {
      // By default, Corrosion binds its client socket to all interfaces.
      env: { ...process.env, GOSSIP__CLIENT_ADDR: joinHostPort(this.host.ip, 0) },
      stdio: ["ignore", "pipe", "pipe"],
    });
    const log = createWriteStream(join(this.host.folder, "corrosion.log"), { flags: "a" });
    child.stdout.pipe(log, { end: false });
    child.stderr.pipe(log, { end: false });
    this.#ended = new Promise((resolve) => child.once("exit", resolve)).then(() => log.end());
    this.#child = child;
  }

  kill(): void {
    this.#child?.kill("SIGKILL");
  }

  async end(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    this.#child?.kill(signal);
    await this.#ended;
  }

  /** Returns the log lines that contain `what`, across restarts. */
  logged(what: string): string[] {
    const lines = readFileSync(join(this.host.folder, "corrosion.log"), "utf8").split("\n");
    return lines.filter((line) => line.includes(what));
  }

  /** Runs a Corrosion command against this node and returns its output. */
  async run(...command: readonly string[]): Promise<string> {
    const { code, stdout } = await callCorrosion(["-c", this.#configFile, ...command]);
    if (code !== 0)
      throw new Error(`corrosion ${command.join(" ")} exited with ${code}: ${stdout}`);
    // Skip the log lines that precede the JSON.
    return stdout.slice(Math.max(0, stdout.search(/^\{/m)));
  }
}

/** Runs Corrosion's CLI, which writes its log to stdout along with its output. */
export async function callCorrosion(
  args: readonly string[],
  cwd?: string,
): Promise<{ readonly code: number; readonly stdout: string; readonly stderr: string }> {
  const child = spawn(binary ?? "", args, { cwd, stdio: ["ignore", "pipe", "pipe"] });
  const [stdout, stderr, [code]] = await Promise.all([
    text(child.stdout),
    text(child.stderr),
    once(child, "exit") as Promise<[number | null]>,
  ]);
  return { code: code ?? -1, stdout, stderr };
}

/** Starts a command that runs until the test has finished. */
export function startCorrosion(args: readonly string[]): void {
  const child = spawn(binary ?? "", args, { stdio: "ignore" });
  onTestFinished(() => void child.kill("SIGKILL"));
}

/** Waits until table `t` has `expected` rows on a Patina or Corrosion host. */
export async function counts(host: TestHost, expected: number): Promise<void> {
  await until(`${host.options.name} has ${expected} rows`, async () => {
    return (await rows(host, "SELECT count(*) FROM t")).includes(`[${expected}]`);
  });
}

export async function transact(
  host: TestHost,
  statements: readonly unknown[],
): Promise<TestResponse> {
  return await host.api("POST", "/v1/transactions", statements);
}

/** Runs a query and returns only the `row` lines of the response. */
export async function rows(host: TestHost, sql: string): Promise<string> {
  const { text } = await host.api("POST", "/v1/queries", sql);
  return text
    .split("\n")
    .filter((line) => line.startsWith('{"row"'))
    .join("\n");
}

/** Builds a statement that inserts a row into `t`. */
export function insert(id: number, text: string): unknown {
  return ["INSERT INTO t (id, v) VALUES (?, ?)", [id, text]];
}
