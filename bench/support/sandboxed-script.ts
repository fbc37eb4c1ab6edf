/** Runs a script in the network lab's sandbox, which ends with this process. Messages are lines of JSON. */
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { sandboxCommand } from "#tests/network/lab/sandbox.ts";

interface SandboxedScript extends AsyncDisposable {
  request(message: unknown): Promise<unknown>;
}

/** Resolves when the script has printed its first line. It must exit when its input is closed. */
export async function startSandboxed(
  label: string,
  script: readonly string[],
  env: Readonly<Record<string, string>> = {},
): Promise<SandboxedScript> {
  const [program, ...args] = sandboxCommand([process.execPath, ...script]);
  const child = spawn(program, args, {
    env: { ...process.env, ...env },
    stdio: ["pipe", "pipe", "inherit"],
  });
  const closed = new Promise((resolve) => child.once("close", resolve));
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const read = async (): Promise<unknown> => {
    const line = await lines.next();
    if (line.done === true) throw new Error(`${label} stopped with the error above`);
    return JSON.parse(line.value);
  };
  await read();
  return {
    request(message) {
      child.stdin.write(`${JSON.stringify(message)}\n`);
      return read();
    },
    async [Symbol.asyncDispose]() {
      child.stdin.end();
      await closed;
    },
  };
}
