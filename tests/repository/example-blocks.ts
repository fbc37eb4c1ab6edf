/**
 * Parses the fenced code blocks of a manual page into steps that a test can run.
 * CONTRIBUTING.md describes the markers that can follow a block's language.
 */

/** One thing that a reader of the page does. `line` is the line of the block's opening fence. */
export type Step = CommandStep | FileStep;

export interface CommandStep {
  readonly kind: "sh" | "sql" | "background";
  readonly line: number;
  readonly text: string;
  /** Lines that the command must print, or null if the page shows no output. */
  readonly output: readonly string[] | null;
  /** IP address of the computer that runs the command, on a page with several computers. */
  readonly host?: string;
}

interface FileStep {
  /** `file` writes the whole file, and `merge` adds keys to an existing TOML file. */
  readonly kind: "file" | "merge";
  readonly line: number;
  readonly text: string;
  readonly path: string;
}

/** Returns the steps of a page in order. Throws on an unknown or misplaced marker. */
export function parseSteps(page: string): Step[] {
  const steps: Step[] = [];
  for (const match of page.matchAll(FENCED_BLOCK)) {
    const [, indent = "", language = "", markers = "", body = ""] = match;
    const [, marker = "", host] = /^(.*?) ?(?:\bhost=(\S+))?$/.exec(markers) ?? [];
    const place = host === undefined ? {} : { host };
    const line = page.slice(0, match.index).split("\n").length;
    const text = body.replaceAll(new RegExp(`^${indent}`, "gm"), "");
    const [name, path] = marker.split("=");
    const previous = steps.at(-1);
    if (marker === "skip") continue;
    if (marker === "") {
      if (language === "sh" || language === "sql") {
        steps.push({ kind: language, line, text, output: null, ...place });
      }
    } else if (marker === "background" && language === "sh") {
      steps.push({ kind: "background", line, text, output: null, ...place });
    } else if (marker === "output" && previous !== undefined && "output" in previous) {
      steps[steps.length - 1] = { ...previous, output: text.split("\n").filter(Boolean) };
    } else if ((name === "file" || name === "merge") && path !== undefined) {
      steps.push({ kind: name, line, text, path });
    } else {
      throw new Error(`line ${line}: the marker "${marker}" is unknown or not allowed here`);
    }
  }
  return steps;
}

/**
 * Returns whether `printed` contains the expected lines in order. Other lines may appear between them,
 * runs of whitespace are equal, and `...` in an expected line matches any text.
 */
export function matchesOutput(printed: string, expected: readonly string[]): boolean {
  const lines = printed.split("\n").map(collapseWhitespace);
  let next = 0;
  return expected.every((wanted) => {
    const parts = collapseWhitespace(wanted).split("...");
    const pattern = new RegExp(`^${parts.map((part) => RegExp.escape(part)).join(".*")}$`);
    next = lines.findIndex((line, at) => at >= next && pattern.test(line)) + 1;
    return next > 0;
  });
}

function collapseWhitespace(line: string): string {
  return line.trim().replaceAll(/\s+/g, " ");
}

const FENCED_BLOCK = /^( *)```(\w*) ?([^\n]*)\n(.*?)^\1```$/gms;
