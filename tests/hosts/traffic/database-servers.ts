/** Runs real PostgreSQL and Redis servers on loopback, and their command-line clients. */
import { type ChildProcess, execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { REMOTE_SOURCE_IP } from "#model/rows/source-address.ts";
import type { CertificatePems } from "#replica/driver/certificates/certificates.ts";
import { POSTGRES_BIN } from "../../support/peer-catalog.ts";
import { until } from "../../support/request-fixture.ts";

/** Runs a client program and returns its output. Rejects if it fails. */
export async function runClient(program: string, args: readonly string[]): Promise<string> {
  const path = program.startsWith("redis") ? program : join(POSTGRES_BIN, program);
  return (await promisify(execFile)(path, args, { encoding: "utf8" })).stdout;
}

/** Starts a long query in psql, sends it the signal of Ctrl-C, and returns its error output. */
export async function interruptQuery(target: string): Promise<string> {
  const sql = "DO $$ BEGIN RAISE NOTICE 'running'; PERFORM pg_sleep(20); END $$";
  const psql = spawn(join(POSTGRES_BIN, "psql"), ["-Xc", sql, target]);
  let output = "";
  psql.stderr.on("data", (bytes: Buffer) => (output += bytes.toString()));
  psql.stderr.once("data", () => psql.kill("SIGINT"));
  await once(psql, "close");
  return output;
}

export class DatabaseServers {
  readonly #directory = fs.mkdtempSync(join(tmpdir(), "patina-databases-"));
  readonly #children: ChildProcess[] = [];
  readonly #admitsVisitors: boolean;

  /** With `admitsVisitors`, the servers also accept logins from the address that an edge connects from. */
  constructor({ admitsVisitors = false } = {}) {
    this.#admitsVisitors = admitsVisitors;
  }

  /** Starts PostgreSQL with the login rules of a plain `initdb`, and with TLS if it gets a certificate. */
  async startPostgres(port: number, tls?: CertificatePems): Promise<void> {
    const data = join(this.#directory, "data");
    // PostgreSQL refuses to run as root.
    const user = process.getuid?.() === 0 ? NOBODY : null;
    const options = { ...user, cwd: this.#directory };
    const give = (path: string) => user && fs.chownSync(path, user.uid, user.gid);
    give(this.#directory);
    const initdb = ["-D", data, "-U", "postgres", "-A", "trust", "--no-sync"];
    execFileSync(join(POSTGRES_BIN, "initdb"), initdb, options);
    if (this.#admitsVisitors)
      fs.appendFileSync(join(data, "pg_hba.conf"), `host all all ${REMOTE_SOURCE_IP}/32 trust\n`);
    const files: Record<string, string> = tls
      ? { "server.crt": tls.certificatePem, "server.key": tls.keyPem }
      : {};
    for (const [name, pem] of Object.entries(files)) {
      fs.writeFileSync(join(data, name), pem, { mode: 0o600 });
      give(join(data, name));
    }
    const args = ["-D", data, "-h", "127.0.0.1", "-p", String(port), "-k", "", "-F"];
    if (tls) args.push("-l");
    this.#children.push(
      spawn(join(POSTGRES_BIN, "postgres"), args, { ...options, stdio: "ignore" }),
    );
    await answers("pg_isready", port);
  }

  async startRedis(port: number): Promise<void> {
    const args = ["--bind", "127.0.0.1", "--port", String(port), "--save", ""];
    if (this.#admitsVisitors) args.push("--protected-mode", "no");
    this.#children.push(spawn("redis-server", args, { cwd: this.#directory, stdio: "ignore" }));
    await answers("redis-cli", port, "ping");
  }

  async close(): Promise<void> {
    for (const child of this.#children) if (child.kill("SIGINT")) await once(child, "exit");
    fs.rmSync(this.#directory, { recursive: true, force: true });
  }
}

function answers(program: string, port: number, ...rest: string[]): Promise<unknown> {
  const args = ["-h", "127.0.0.1", "-p", String(port), ...rest];
  return until(`${program} succeeds`, () =>
    runClient(program, args).then(
      () => true,
      () => false,
    ),
  );
}

const NOBODY = { uid: 65_534, gid: 65_534 };
