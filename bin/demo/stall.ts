/** Blocks the event loop of a PoP of the demo, and reads the watchdog's evidence of that. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { request } from "undici";
import { eventually } from "./platform.ts";

/** Never answered: the loop that would is blocked, and its process is killed. */
export async function blockLoop(url: string, host: string): Promise<void> {
  try {
    const response = await request(url, { headers: { host } });
    await response.body.dump();
  } catch (error) {
    if (!(error instanceof Error)) throw error;
  }
}

/** The process that stands by answers before the stall is proven: the evidence comes after that. */
export async function stallEvidence(folder: string): Promise<string | null> {
  let newest: string | undefined;
  await eventually(
    async () => {
      const files = existsSync(folder) ? readdirSync(folder) : [];
      newest = files
        .filter((file) => file.endsWith(".json"))
        .toSorted()
        .at(-1);
      return newest !== undefined;
    },
    () => true,
  );
  if (newest === undefined) return null;
  const evidence = JSON.parse(readFileSync(join(folder, newest), "utf8")) as {
    loop: string;
    stack: { kind: string; frames?: { function: string }[] };
  };
  const top = evidence.stack.frames?.[0]?.function ?? evidence.stack.kind;
  return `${newest}: loop ${evidence.loop} in ${top}`;
}
