/**
 * A disposable Linux host for end-to-end tests that install Patina as users do.
 *
 * The sandbox has its own PID, mount and network namespaces. Its file systems are overlays on the
 * real ones, and writes go to memory. Everything is removed when its init process exits, which
 * happens at the latest when the test process exits.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestResponse, until } from "./request-fixture.ts";

/** A command that is running in a sandbox. */
export interface Running {
  readonly child: ChildProcess;
  /** Returns stdout and stderr so far. */
  readonly output: () => string;
  /** Waits until the output contains `text`. Rejects if the command exits first. */
  waitForOutput(text: string): Promise<void>;
  readonly code: Promise<number | null>;
}

export class Sandbox {
  /** An in-memory directory whose contents are visible only inside the sandbox. */
  readonly folder: string;
  readonly #holder: ChildProcess;
  readonly #pid: number;

  private constructor(folder: string, holder: ChildProcess) {
    this.folder = folder;
    this.#holder = holder;
    const { pid } = holder;
    this.#pid = Number(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim());
  }

  /** Creates a sandbox, which needs root. Its network has only loopback. */
  static async open(): Promise<Sandbox> {
    const folder = mkdtempSync(join(tmpdir(), "patina-sandbox-"));
    const script = `mount -t tmpfs tmpfs ${folder} && ip link set lo up && echo; exec cat`;
    const own = ["--mount", "--mount-proc", "--pid", "--uts", "--ipc", "--net"];
    const holder = spawn("unshare", [...own, "--fork", "--kill-child", "sh", "-c", script], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    await once(holder.stdout, "data");
    return new Sandbox(folder, holder);
  }

  /**
   * Mounts an overlay root over the `lower` directories, the first on top, and returns its path.
   */
  async makeRoot(name: string, ...lower: readonly string[]): Promise<string> {
    const folder = join(this.folder, name);
    await this.run(`
      mkdir -p ${folder}/upper ${folder}/work ${folder}/root && cd ${folder}
      mount -t overlay overlay -o lowerdir=${lower.join(":")},upperdir=upper,workdir=work root
      mkdir -p root/dev root/proc
      mount --rbind /dev root/dev
      mount -t proc proc root/proc`);
    return join(folder, "root");
  }

  /** Runs a shell script as root and returns its output. Throws if it fails. */
  async run(script: string, options: { readonly root?: string } = {}): Promise<string> {
    const running = this.start(script, options);
    const code = await running.code;
    if (code !== 0) throw new Error(`exit code ${code} from ${script}\n${running.output()}`);
    return running.output();
  }

  /** Starts a shell script as root, chrooted to `root`, with a clean environment. */
  start(script: string, { root = "/" }: { readonly root?: string } = {}): Running {
    const place = ["--target", `${this.#pid}`, "--mount", "--pid", "--uts", "--ipc", "--net"];
    const command = ["chroot", root, "bash", "-ec", script];
    const env = { PATH: PATHS, HOME: "/root", LANG: "C.UTF-8" };
    const child = spawn("nsenter", [...place, ...command], { env });
    child.stdin.end();
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding("utf8").on("data", (text: string) => (output += text));
    }
    const code = once(child, "close").then(([ended]) => ended as number | null);
    const waitForOutput = async (text: string): Promise<void> => {
      let hasEnded = false;
      void code.then(() => (hasEnded = true));
      await until(text, () => output.includes(text) || hasEnded);
      if (!output.includes(text))
        throw new Error(`the command exited without printing "${text}":\n${output}`);
    };
    return { child, output: () => output, waitForOutput, code };
  }

  /** Returns a command prefix that enters one of the sandbox's `ip netns` namespaces. */
  enterNetwork(name: string): string[] {
    return ["nsenter", "--target", `${this.#pid}`, "--mount", "ip", "netns", "exec", name];
  }

  /**
   * Sends a GET from inside the sandbox, optionally from a named `ip netns` namespace. The status
   * is 0 if the connection fails.
   */
  async get(url: string, { host = "", network = "", token = "" } = {}): Promise<TestResponse> {
    const headers = { ...(host && { host }), ...(token && { authorization: `Bearer ${token}` }) };
    const script = `
      const request = require("http").get(${JSON.stringify(url)}, { headers: ${JSON.stringify(headers)} });
      const say = (answer) => console.log(JSON.stringify(answer));
      request.on("error", ({ message }) => say({ status: 0, headers: {}, text: message }));
      request.on("response", async (response) => {
        let text = "";
        for await (const part of response) text += part;
        say({ status: response.statusCode, headers: response.headers, text });
      });`;
    const quoted = script.replaceAll("'", "'\\''");
    const where = network === "" ? "" : `ip netns exec ${network}`;
    return JSON.parse(
      await this.run(`${where} '${process.execPath}' -e '${quoted}'`),
    ) as TestResponse;
  }

  /** Terminates every process in the sandbox, which also removes its mounts and files. */
  async close(): Promise<void> {
    const ended = once(this.#holder, "close");
    this.#holder.stdin?.end();
    await ended;
    rmdirSync(this.folder);
  }
}

const PATHS = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
