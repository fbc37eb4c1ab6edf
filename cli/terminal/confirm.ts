/** Asks the user to confirm a destructive command. */
import { createInterface } from "node:readline/promises";
import { usageError } from "../errors.ts";
import { remark } from "./output.ts";

/**
 * Prints what a command is about to do, and returns if `--yes` was given or the user confirms at a
 * terminal. Otherwise throws `USAGE`.
 */
export async function confirm(plan: string, options: { readonly yes?: boolean }): Promise<void> {
  remark(plan.split("\n"));
  if (options.yes === true) return;
  if (!process.stdin.isTTY) {
    throw usageError(
      "nothing was changed; run the command again with --yes, or from a terminal to confirm it",
    );
  }
  if (!(await ask("continue?"))) throw usageError("cancelled; nothing was changed");
}

/** Returns whether the user answers a question at the terminal with yes. */
export async function ask(question: string): Promise<boolean> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  try {
    // Ctrl-C and Ctrl-D reject the promise, which counts as "no".
    const answer = await terminal.question(`${question} [y/N] `).catch(() => "");
    return /^y(?:es)?$/i.test(answer.trim());
  } finally {
    terminal.close();
  }
}
