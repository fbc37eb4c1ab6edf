/** Word wrapping for terminal output. */
import { visibleText } from "#base/text/visible-text.ts";

/** Splits text into lines of at most `width` characters. A longer word gets a line of its own. */
export function wrapText(text: string, width: number): string[] {
  const lines: string[] = [];
  // The first word keeps its leading indentation.
  const [, first = "", rest = ""] = /^( *[^ ]*) ?(.*)$/s.exec(visibleText(text)) ?? [];
  let line = first;
  for (const word of rest === "" ? [] : rest.split(" ")) {
    const longer = `${line} ${word}`;
    if (longer.length > width) {
      lines.push(line);
      line = word;
    } else {
      line = longer;
    }
  }
  return [...lines, line];
}
