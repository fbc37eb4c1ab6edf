/** Quotes the arguments of commands that Patina prints for the operator to paste. */

/** Quotes a string as a single shell word. */
export function shellWord(text: string): string {
  return /^[\w./:@%+=,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
