/** Runs a proxy and its commands in a private directory, and sends it a visitor's requests. */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import * as fs from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import { poll } from "#tests/support/request-fixture.ts";
import type { Install } from "../footprint/installs.ts";
import { endProcess } from "../support/local-cluster.ts";

export interface ServerPorts {
  readonly http: number;
  readonly https: number;
}

/** A hostname, and the body that its backend returns. */
export interface Visit {
  readonly hostname: string;
  readonly tls: "off" | "internal";
  readonly body: string;
}

export class Server implements AsyncDisposable {
  /** The working directory of all commands. It is also their home, so each server starts with empty caches. */
  readonly directory = fs.mkdtempSync(join(tmpdir(), "patina-everyday-"));
  readonly ports: ServerPorts;
  readonly #program: Install;
  readonly #agent = new http.Agent({ keepAlive: true });
  #child: ChildProcess | undefined;

  constructor(program: Install, ports: ServerPorts) {
    this.#program = program;
    this.ports = ports;
  }

  get pid(): number {
    if (this.#child?.pid === undefined) throw new Error(`${this.#program.name} is not running`);
    return this.#child.pid;
  }

  /** Runs a command, and returns its output. */
  async call(...args: string[]): Promise<string> {
    const options = { ...this.#options, maxBuffer: Infinity };
    return (await promisify(execFile)(this.#program.command, args, options)).stdout;
  }

  /** Starts the long-running command. It does not wait until the server is ready. */
  start(command = "run"): void {
    const log = fs.openSync(this.#logFile, "a");
    this.#child = spawn(this.#program.command, [command], {
      ...this.#options,
      stdio: ["ignore", log, log],
    });
    fs.closeSync(log);
  }

  async stop(): Promise<void> {
    this.#agent.destroy();
    if (this.#child !== undefined) await endProcess(this.#child);
  }

  /** Replaces a file in the directory `sites` atomically, as an editor does. */
  writeSiteFile(name: string, content: string): void {
    const draft = join(this.directory, "draft");
    fs.writeFileSync(draft, content);
    fs.renameSync(draft, join(this.directory, "sites", name));
  }

  /** Repeats a request until it returns the expected body. */
  async untilServed(visit: Visit): Promise<void> {
    let outcome = "";
    const isSettled = async (): Promise<boolean> => {
      outcome = await this.#get(visit).catch(String);
      return outcome === visit.body || this.#child?.exitCode !== null;
    };
    await poll(isSettled, PACE);
    if (outcome === visit.body) return;
    const log = fs.readFileSync(this.#logFile, "utf8").slice(-LOG_CHARACTERS);
    throw new Error(`${this.#program.name} did not serve ${visit.hostname}: ${outcome}\n${log}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
    fs.rmSync(this.directory, { recursive: true, force: true });
  }

  get #logFile(): string {
    return join(this.directory, "log");
  }

  get #options() {
    return { cwd: this.directory, env: { ...this.#program.env, HOME: this.directory } };
  }

  async #get({ hostname, tls }: Visit): Promise<string> {
    const common = { host: "127.0.0.1", headers: { host: hostname } };
    // Neither proxy's own CA is trusted here, and neither completes a handshake without the site's certificate.
    const secure = { servername: hostname, rejectUnauthorized: false, agent: false };
    const { promise, resolve, reject } = Promise.withResolvers<http.IncomingMessage>();
    const request =
      tls === "off"
        ? http.get({ ...common, port: this.ports.http, agent: this.#agent }, resolve)
        : https.get({ ...common, ...secure, port: this.ports.https }, resolve);
    request.on("error", reject);
    return text(await promise);
  }
}

/** More frequent requests would take CPU time from the work that is being timed. */
const PACE = { limitMs: 300_000, pauseMs: 5, pauseMaxMs: 20 };
const LOG_CHARACTERS = 4_000;
