// @ts-check
/**
 * Progress and error output for setup. Each step prints one line to stderr, and nothing is printed
 * if there is no work to do.
 */

/** Exit code for "set-up failed". */
export const EXIT_SETUP_FAILED = 3;

/** Exit code for a usage or configuration error. */
export const EXIT_USAGE = 2;

/** A failure the user can act on: the message says what to install or set. Shown without a stack. */
export class SetupError extends Error {
  /**
   * @param {string} message
   * @param {{ output?: string, cause?: unknown }} [details] `output` is the failed tool's output.
   */
  constructor(message, details = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.name = "SetupError";
    /** Output of the tool that failed. */
    this.output = details.output ?? "";
  }
}

/**
 * Runs one step and prints its label and duration. On a terminal, the label appears immediately, so
 * that a slow step is visible. Otherwise the line is written in one piece, so that it cannot
 * interleave with other output.
 * @template T
 * @param {string} label
 * @param {() => Promise<T>} work
 * @returns {Promise<T>}
 */
export async function runStep(label, work) {
  const startedMs = performance.now();
  const isLive = process.stderr.isTTY === true;
  if (isLive) process.stderr.write(`${PREFIX}${label} ... `);
  const printNote = (/** @type {string} */ ending) =>
    process.stderr.write(isLive ? `${ending}\n` : `${PREFIX}${label} ... ${ending}\n`);
  try {
    const result = await work();
    printNote(`${((performance.now() - startedMs) / 1000).toFixed(1)} s`);
    return result;
  } catch (error) {
    printNote("failed");
    throw error;
  }
}

/** Prints a setup message that is not a step. @param {string} text */
export function printNote(text) {
  process.stderr.write(`${PREFIX}${text}\n`);
}

/**
 * Prints the first and last lines of the failed tool's output, followed by the error message.
 * @param {SetupError} error
 */
export function printFailure(error) {
  const lines = error.output.split("\n").filter((line) => line.trim() !== "");
  const cut = lines.length - OUTPUT_LINES_HEAD - OUTPUT_LINES_TAIL;
  if (cut > 1) lines.splice(OUTPUT_LINES_HEAD, cut, `... ${cut} lines omitted ...`);
  for (const line of lines) process.stderr.write(`    ${line}\n`);
  process.stderr.write(`${PREFIX}${error.message}\n`);
}

const PREFIX = "patina setup: ";

/** Number of leading output lines to show. npm prints its error first. */
const OUTPUT_LINES_HEAD = 6;

/** Number of trailing output lines to show. Compilers print their error last. */
const OUTPUT_LINES_TAIL = 14;
