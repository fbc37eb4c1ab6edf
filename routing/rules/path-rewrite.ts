/**
 * Builds the path for `rewrite_path`. An expression matches the decoded path, but its groups are copied
 * from the escaped one. A client therefore cannot add a line break, a query or a second level of decoding.
 */
import { charCodesOf } from "#base/text/char-codes.ts";
import { normalizePath } from "./request-path.ts";

/**
 * Replaces `$1` to `$9` in a template. Returns null if that creates a dot segment, as `/files/$1` does for
 * `^/static(.*)` and `/static../secret`. Repeated slashes are merged, so the result never names a host.
 */
export function expandRewrite(template: string, textOf: (group: number) => string): string | null {
  const expanded = template.replaceAll(/\$([1-9])/g, (_, digit: string, at: number) => {
    const text = textOf(Number(digit)).replace(/^%(?:2F|5C)/, "/");
    if ((template[at + 2] ?? "/") === "/") return text;
    // A server would remove the template's suffix together with the parameter.
    const parameterAt = text.indexOf(";", text.lastIndexOf("/") + 1);
    return parameterAt < 0 ? text : text.slice(0, parameterAt);
  });
  const path = normalizePath(expanded);
  return path === null || path.needsNormalForm ? null : path.forwarded;
}

/**
 * Returns the position in `forwarded` of each character of its key, and then the end. Parameters and
 * repeated slashes, which the key lacks, belong to the character before them.
 */
export function keyOffsetsOf(forwarded: string): number[] {
  const offsets: number[] = [];
  let isInParameter = false;
  let followsSlash = false;
  const codes = charCodesOf(forwarded);
  for (let at = 0, end = forwarded.length; at < end; at += codes[at] === PERCENT ? 3 : 1) {
    const digits =
      codes[at] === PERCENT ? ((codes[at + 1] as number) << 8) | (codes[at + 2] as number) : 0;
    const isSlash = codes[at] === SLASH || digits === DIGITS_2F || digits === DIGITS_5C;
    isInParameter = !isSlash && (isInParameter || codes[at] === SEMICOLON);
    if (isInParameter || (isSlash && followsSlash)) continue;
    followsSlash = isSlash;
    offsets.push(at);
  }
  offsets.push(forwarded.length);
  return offsets;
}

const PERCENT = 0x25;
const SLASH = 0x2f;
const SEMICOLON = 0x3b;
const DIGITS_2F = 0x3246;
const DIGITS_5C = 0x3543;
