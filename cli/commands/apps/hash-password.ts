/**
 * `patina hash-password`: prints a user's line for the setting `basic_auth`. The password is never an
 * argument, because arguments appear in the shell's history and in the process list.
 */
import { createInterface } from "node:readline";
import { hash, truncates } from "bcryptjs";
import { decodeUserText } from "#base/text/user-text.ts";
import { COST_MAX, COST_MIN, isUserName } from "#model/settings/password-lines.ts";
import { usageError } from "../../errors.ts";
import { print, remark } from "../../terminal/output.ts";

export async function hashPassword(
  user: string,
  options: { readonly cost: string },
): Promise<void> {
  const cost = Number(options.cost);
  if (!Number.isInteger(cost) || cost < COST_MIN || cost > COST_MAX)
    throw usageError(`--cost must be a whole number from ${COST_MIN} to ${COST_MAX}`);
  if (!isUserName(user))
    throw usageError(
      'a user name has 1 to 128 characters, has no colon, and does not begin with "#"',
    );
  const password = process.stdin.isTTY ? await promptTwice() : await readPiped();
  if (password === "")
    throw usageError("the password is empty; type one, or pipe it to the command");
  if (truncates(password)) throw usageError(TOO_LONG);
  if (/\p{Cc}/u.test(password))
    throw usageError("the password must be one line without control characters");
  print(`${user}:${await hash(password, cost)}`);
}

async function promptTwice(): Promise<string> {
  const [password = "", repeated] = await promptHidden(["enter the password:", "enter it again:"]);
  if (password !== repeated) throw usageError("the passwords differ; run the command again");
  return password;
}

async function readPiped(): Promise<string> {
  let bytes = Buffer.alloc(0);
  for await (const chunk of process.stdin) {
    bytes = Buffer.concat([bytes, chunk as Buffer]);
    if (bytes.length > INPUT_BYTES_MAX) throw usageError(TOO_LONG);
  }
  try {
    return decodeUserText(bytes).replace(/\r?\n$/, "");
  } catch (cause) {
    throw usageError("the password must be encoded in UTF-8", { cause });
  }
}

/** Returns one line for each prompt. Throws `USAGE` if the user presses Ctrl-C or Ctrl-D. */
async function promptHidden(prompts: readonly string[]): Promise<string[]> {
  // In terminal mode, readline turns the echo off. Without an output, it does not echo either.
  const terminal = createInterface({ input: process.stdin, terminal: true, historySize: 0 });
  const lines = terminal[Symbol.asyncIterator]();
  const answers: string[] = [];
  try {
    for (const prompt of prompts) {
      remark(prompt);
      const line = await lines.next();
      if (line.done === true) throw usageError("cancelled");
      answers.push(line.value);
    }
    return answers;
  } finally {
    terminal.close();
  }
}

const TOO_LONG = "bcrypt uses only the first 72 bytes of a password; choose a shorter one";
const INPUT_BYTES_MAX = 1_024;
