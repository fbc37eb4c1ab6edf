/**
 * Test machines that an agent starts and stops with hook commands. Each is a process that begins
 * listening 50 ms after it starts.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";

export class HookedMachines implements Disposable {
  readonly #folder = mkdtempSync(join(tmpdir(), "patina-machines-"));

  /** The `[autostart]` config section for hosts that run these machines. */
  get config(): Record<string, unknown> {
    const words = ["sh", join(this.#folder, "{machine}"), process.execPath, SERVER];
    return {
      start_command: ["sh", "-c", START, ...words],
      stop_command: ["sh", "-c", STOP, ...words],
      timeout_ms: 120_000,
    };
  }

  /**
   * Creates a machine and returns its document for `PUT /v1/machines/{id}`. With `isBroken`, its
   * start command fails.
   */
  async create(id: string, { app = id, isBroken = false } = {}) {
    const [port] = await freePorts(1);
    writeFileSync(join(this.#folder, `${id}.hooks`), "");
    if (!isBroken) writeFileSync(join(this.#folder, `${id}.port`), `${port}\n`);
    return { app, state: "stopped", services: [{ name: "web", address: `127.0.0.1:${port}` }] };
  }

  /** Returns the hook commands that have run for a machine, in order. */
  hooksOf(id: string): string[] {
    return readFileSync(join(this.#folder, `${id}.hooks`), "utf8")
      .split("\n")
      .slice(0, -1);
  }

  /** Removes the machines' files, which makes their processes exit. */
  [Symbol.dispose](): void {
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

const START = `echo start >> "$1.hooks"; read port < "$1.port" || exit 1
"$2" -e "$3" "$1" "$port" 2> /dev/null & echo $! > "$1.pid"`;
/** Waits for the process's file descriptors to close, because its zombie may never be reaped. */
const STOP = `echo stop >> "$1.hooks"; read pid < "$1.pid" || exit 0
rm "$1.pid"; kill "$pid"; while [ -e "/proc/$pid/fd/0" ]; do sleep 0.01; done`;
/**
 * `/open` starts a response and never finishes it. `/close` closes the connection after responding.
 */
const SERVER = `
const [files, port] = process.argv.slice(1);
const server = require("node:http").createServer((request, response) => {
  response.setHeader("x-pid", process.pid).setHeader("x-port", port);
  if (request.url === "/close") response.setHeader("connection", "close");
  response[request.url === "/open" ? "write" : "end"](process.env.PATINA_MACHINE);
});
const listen = () => server.listen({ host: "127.0.0.1", port, backlog: 4096 });
setTimeout(listen, Math.max(0, 50 - performance.now()));
setInterval(() => require("node:fs").existsSync(files + ".port") || process.exit(), 200);
`;
