/** Writes a fleet's steps and its hosts' output to one file in `PATINA_LAB_LOGS`, as they happen. */
import { appendFileSync, mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";

export type FleetLog = (source: string, line: string) => void;

export function createFleetLog(seed: number): FleetLog {
  const directory = process.env["PATINA_LAB_LOGS"];
  if (directory === undefined) return () => undefined;
  const file = join(directory, `fleet-${seed}.log`);
  const startMs = performance.now();
  mkdirSync(directory, { recursive: true });
  rmSync(file, { force: true });
  return (source, line) => {
    const seconds = ((performance.now() - startMs) / 1_000).toFixed(1);
    appendFileSync(file, `${seconds} [${source}] ${line}\n`);
  };
}
