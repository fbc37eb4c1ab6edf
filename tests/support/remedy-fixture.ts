/** Follows the remedies in `patina status`. `tests/repository/remedies.test.ts` lists the tests that do. */
import { readFileSync, writeFileSync } from "node:fs";
import { parse, stringify } from "smol-toml";
import { expect } from "vitest";
import { setKey } from "#cli/config/config-file.ts";
import { callPatina } from "./command-fixture.ts";
import { LIMIT_MS } from "./request-fixture.ts";

/**
 * Waits until a host's status matches `problem`, runs `remedy` with the matched text, and waits until the
 * host responds with a status that does not. Let `problem` include the command, so that the test fails if
 * the status names another one.
 */
export async function followRemedy(
  configFile: string,
  problem: RegExp,
  remedy: (text: string) => Promise<unknown>,
): Promise<void> {
  const text = await awaitProblem(configFile, problem);
  await remedy(text);
  const remaining = async (): Promise<string> => {
    const { code, stdout, stderr } = await callPatina(["status", "--config", configFile]);
    return code === 0 ? (problem.exec(stdout)?.[0] ?? "") : stderr;
  };
  await expect.poll(remaining, POLL).toBe("");
}

/** Waits until a host's status matches `problem`, and returns the matched text. */
export async function awaitProblem(configFile: string, problem: RegExp): Promise<string> {
  let status = "";
  const read = async () => (status = (await callPatina(["status", "--config", configFile])).stdout);
  await expect.poll(read, POLL).toMatch(problem);
  return problem.exec(status)![0];
}

/** Sets dotted keys in a config file. */
export function editConfig(configFile: string, values: Readonly<Record<string, unknown>>): void {
  const config = parse(readFileSync(configFile, "utf8"));
  for (const [key, value] of Object.entries(values)) setKey(config, key.split("."), value);
  writeFileSync(configFile, stringify(config));
}

export const POLL = { timeout: LIMIT_MS, interval: 250 };
