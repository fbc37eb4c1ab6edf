/**
 * Runs a script with clusters in the network lab's sandbox, which removes all that the script
 * leaves behind.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { describeMissingRequirements, sandboxCommand } from "../../network/lab/sandbox.ts";
import { pathWithPeers } from "../../support/peer-catalog.ts";

/**
 * Resolves with the script's exit code and output. With `onOutput`, the caller also receives it as
 * it arrives.
 */
export async function runSandboxed(
  args: readonly string[],
  { signal, onOutput }: { signal?: AbortSignal; onOutput?: (text: string) => void } = {},
): Promise<{ code: number | null; output: string }> {
  const missing = describeMissingRequirements();
  if (missing !== null) throw new Error(missing);
  const [program, ...rest] = sandboxCommand([process.execPath, ...args]);
  const env = { ...process.env, PATH: pathWithPeers(process.env["PATH"]) };
  const child = spawn(program, rest, {
    env,
    signal,
    killSignal: "SIGKILL",
    stdio: ["ignore", "pipe", "pipe"],
  });
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding("utf8").on("data", (text: string) => ((output += text), onOutput?.(text)));
  const [code] = (await once(child, "close")) as [number | null];
  return { code, output };
}
