/**
 * Runs the steps of manual pages as a reader would, in a temporary directory. Ports, addresses, and `/tmp`
 * and `/mnt` paths are rewritten, so that examples reach only the processes that the session itself has started.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { parse, stringify, type TomlTable } from "smol-toml";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "../support/request-fixture.ts";
import { matchesOutput, parseSteps, type CommandStep, type Step } from "./example-blocks.ts";
import { ROOT } from "../support/source-tree.ts";
import { cliScript } from "../support/tested-code.ts";

interface Shell {
  readonly child: ChildProcess;
  readonly exited: Promise<unknown>;
  readonly printed: () => string;
}

export class ExampleSession implements AsyncDisposable {
  readonly #directory = fs.mkdtempSync(join(tmpdir(), "patina-ex-"));
  readonly #ports = new Map<string, number>();
  readonly #background: Shell[] = [];
  #shellCount = 0;
  /** The join token that was printed last, which a reader would paste in place of `patina1_...`. */
  #token = "";

  readonly #launchers: ReadonlyMap<string, readonly string[]> | undefined;

  /** `launchers` has a command prefix for each computer's IP address. With it, pages run unchanged. */
  constructor(launchers?: ReadonlyMap<string, readonly string[]>) {
    this.#launchers = launchers;
    fs.writeFileSync(this.#prepare(".curlrc"), CURL_OPTIONS);
  }

  /**
   * Runs every step of the page at `path`, which is relative to the repository's root. Each of `events`
   * happens when the reader reaches its heading.
   */
  async runPage(path: string, events: Record<string, () => Promise<void>> = {}): Promise<void> {
    await this.#installLauncher();
    const page = await this.#localize(fs.readFileSync(join(ROOT, path), "utf8"));
    const pending = new Map(Object.entries(events));
    for (const step of parseSteps(page)) {
      for (const line of page.split("\n", step.line)) {
        await pending.get(line)?.();
        pending.delete(line);
      }
      try {
        await this.#run(step);
      } catch (cause) {
        const logs = this.#background.map((shell) => shell.printed().slice(-LOG_TAIL_CHARACTERS));
        const message = `${path}:${step.line} failed:\n${step.text}\nBackground output:`;
        throw new Error([message, ...logs].join("\n"), { cause });
      }
    }
    if (pending.size > 0)
      throw new Error(`${path} has no step under ${[...pending.keys()].join()}`);
  }

  /** Runs a further command on one of the page's computers, and returns its output. */
  async runOn(host: string, script: string): Promise<string> {
    await this.#installLauncher();
    const { child, exited, printed } = this.#start(
      await this.#localize(script),
      await this.#localize(host),
    );
    await exited;
    if (child.exitCode !== 0) throw new Error(`${script} failed:\n${printed()}`);
    return printed();
  }

  /** Sets an environment variable for every later `patina` command on one computer. */
  async setVariable(host: string, name: string, value: string): Promise<void> {
    const file = this.#prepare(`${await this.#localize(host)}.env`);
    fs.appendFileSync(file, `export ${name}='${await this.#localize(value)}'\n`);
  }

  /** Kills every process, and deletes the directories of these computers. */
  async loseDisks(...hosts: string[]): Promise<void> {
    await this.#killProcesses();
    for (const host of hosts)
      fs.rmSync(join(this.#directory, await this.#localize(host)), { recursive: true });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#killProcesses();
    fs.rmSync(this.#directory, { recursive: true, force: true });
  }

  async #killProcesses(): Promise<void> {
    // Autostart hooks run in process groups of their own, but inherit the session's unique TMPDIR.
    await until("the session's processes have exited", () => {
      const pids = findProcesses(`TMPDIR=${this.#directory}`);
      for (const pid of pids) killIfAlive(pid);
      return pids.length === 0;
    });
  }

  async #installLauncher(): Promise<void> {
    const launcher = this.#launchers ? "#!/bin/sh\n" : await this.#localize(LAUNCHER);
    fs.writeFileSync(this.#prepare("bin/patina.new"), launcher + EXEC_CLI, { mode: 0o755 });
    fs.renameSync(this.#prepare("bin/patina.new"), this.#prepare("bin/patina"));
  }

  async #run(step: Step): Promise<void> {
    if (!("path" in step)) return this.#runCommand(step);
    const file = this.#prepare(step.path);
    if (step.kind === "file") return fs.writeFileSync(file, step.text);
    const merged = mergeTables(parse(fs.readFileSync(file, "utf8")), parse(step.text));
    fs.writeFileSync(file, stringify(merged));
  }

  /** A command with expected output is repeated until it matches, because replication is asynchronous. */
  async #runCommand({ kind, text, output, host }: CommandStep): Promise<void> {
    const script = kind === "sql" ? sqlCommand(text) : text.replace("patina1_...", this.#token);
    let shell = this.#start(script, host);
    if (kind === "background") this.#background.push(shell);
    else await shell.exited;
    this.#token = /patina1_[\w-]+/.exec(shell.printed())?.[0] ?? this.#token;
    if (output === null) {
      if (kind === "background" || shell.child.exitCode === 0) return;
      throw new Error(`exit code ${shell.child.exitCode}:\n${shell.printed()}`);
    }
    await until("the output matches the page", async () => {
      if (matchesOutput(shell.printed(), output)) return true;
      if (kind === "background") return false;
      shell = this.#start(script, host);
      await shell.exited;
      return false;
    }).catch((cause: unknown) => {
      throw new Error(`expected:\n${output.join("\n")}\nprinted:\n${shell.printed()}`, { cause });
    });
  }

  #start(script: string, host: string | undefined): Shell {
    // A file, unlike a pipe, stays writable for processes that outlive the shell.
    const file = this.#prepare(`.output/${this.#shellCount++}`);
    const descriptor = fs.openSync(file, "a");
    const [program, ...args] = [...(this.#launchers?.get(host ?? "") ?? []), "bash"];
    const child = spawn(program, [...args, "-e", "-o", "pipefail", "-c", script], {
      cwd: dirname(this.#prepare(join(host ?? "", "file"))),
      stdio: ["ignore", descriptor, descriptor],
      env: {
        ...process.env,
        ...TOLERANT_CONFIG,
        ...(host !== undefined &&
          !this.#launchers && {
            HOST_IP: host,
            PATINA__TELEMETRY__PROMETHEUS__ADDR: `${host}:0`,
          }),
        XDG_DATA_HOME: join(this.#directory, "share"),
        TMPDIR: this.#directory,
        CURL_HOME: this.#directory,
        PATH: [join(this.#directory, "bin"), dirname(process.execPath), process.env["PATH"]].join(
          ":",
        ),
      },
    });
    fs.closeSync(descriptor);
    return { child, exited: once(child, "exit"), printed: () => fs.readFileSync(file, "utf8") };
  }

  /** Creates the parent directory of a file in the session, and returns the file's absolute path. */
  #prepare(path: string): string {
    const file = join(this.#directory, path);
    fs.mkdirSync(dirname(file), { recursive: true });
    return file;
  }

  async #localize(text: string): Promise<string> {
    if (this.#launchers) return text;
    for (const [port] of text.matchAll(PORT)) {
      if (!this.#ports.has(port)) this.#ports.set(port, (await freePorts(1))[0]!);
    }
    return text
      .replaceAll(PORT, (port) => String(this.#ports.get(port)))
      .replaceAll(/\b192\.0\.2\.(\d)\b/g, "127.0.0.10$1")
      .replaceAll("0.0.0.0:", "127.0.0.1:")
      .replaceAll(/\/(?:tmp|mnt)\//g, `${this.#directory}/`);
  }
}

function sqlCommand(sql: string): string {
  const command = /^(?:SELECT|WITH)\b/i.test(sql) ? "query" : "exec";
  return `patina ${command} --config worker.toml '${sql.trim().replaceAll("'", "'\\''")}'`;
}

function mergeTables(base: TomlTable, added: TomlTable): TomlTable {
  const merged = { ...base };
  for (const [key, value] of Object.entries(added)) {
    const old = base[key];
    merged[key] = isTable(old) && isTable(value) ? mergeTables(old, value) : value;
  }
  return merged;
}

function isTable(value: unknown): value is TomlTable {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns the processes that have `variable` in their environment. */
function findProcesses(variable: string): number[] {
  const pids = fs.readdirSync("/proc").filter((name) => /^\d+$/.test(name));
  return pids.map(Number).filter((pid) => {
    try {
      return fs.readFileSync(`/proc/${pid}/environ`, "utf8").split("\0").includes(variable);
    } catch {
      // The process has exited, or belongs to another user.
      return false;
    }
  });
}

function killIfAlive(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

/** Spells out the ports that commands choose by default, so that they are rewritten too. */
const LAUNCHER = `#!/bin/sh
ip=\${HOST_IP:-127.0.0.1}
if [ -f "$TMPDIR/$ip.env" ]; then . "$TMPDIR/$ip.env"; fi
case "$1" in
  init | join)
    command=$1
    # Only edges read this address.
    export PATINA__PROXY__TLS__ADDR=$ip:8443
    shift
    set -- "$command" --set=proxy.http=$ip:8080 --set=api.addr=$ip:8081 --set=gossip.addr=$ip:8787 \\
      --set=signer.addr=$ip:8790 --set=global.api.addr=$ip:8082 --set=global.gossip.addr=$ip:8788 \\
      --set=global.gateway.addr=$ip:7443 "$@"
    ;;
  proxy)
    shift
    set -- proxy --listen $ip:8080 --https-listen $ip:8443 "$@"
    ;;
esac
`;
const EXEC_CLI = `exec '${process.execPath}' '${cliScript()}' "$@"\n`;
const LOG_TAIL_CHARACTERS = 1_500;
/** A port from 3000 to 9999 after a colon, in a call of `listen`, or in a token's `loopback_ports`. */
const PORT = /(?<=[\w\]]:|listen\(|"loopback_ports": \[")[3-9]\d{3}\b/g;
/** Makes an HTTP error status fail the step, and keeps progress meters out of the output. */
const CURL_OPTIONS = 'fail-with-body\nsilent\nshow-error\nnoproxy = "*"\n';
/** Keeps the watchdog from reporting stalls when the computer that runs the tests is busy. */
export const TOLERANT_CONFIG = {
  PATINA__PROXY__THREADS: "1",
  PATINA__WATCHDOG__STEADY_MS: "10000",
  PATINA__WATCHDOG__APPLY_MS: "10000",
  PATINA__WATCHDOG__BOOT_MS: "60000",
  PATINA__WATCHDOG__SILENCE_MS: "30000",
  PATINA__WATCHDOG__STANDBY_MS: "0",
};
