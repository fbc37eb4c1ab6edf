/**
 * Recognizes credentials that authenticate a connection instead of a request: NTLM, Negotiate (RFC 4559) and
 * their variants. A server treats every later request on that connection as the same user's.
 */
import { COMMA, isBlank, LF, startsIgnoringCase } from "./bytes.ts";
import type { HeadBytes } from "./header-edits.ts";
import { type HeaderLines, NAME_ID, STRIDE, valueRange } from "./header-lines.ts";
import { bitOf, NAME } from "./header-names.ts";

/** Returns whether a parsed request head has such credentials. */
export function hasConnectionAuth(head: HeadBytes, lines: HeaderLines): boolean {
  if ((lines.names & CREDENTIALS_BIT) === 0) return false;
  for (let index = 0; index < lines.count; index += 1) {
    if (lines.entries[index * STRIDE + NAME_ID] !== NAME.credentials) continue;
    const { start, end } = valueRange(head.start, lines, index);
    if (namesScheme(head.bytes, start, end)) return true;
  }
  return false;
}

/** Returns whether header lines that filters have added, each ending in CRLF, have such credentials. */
export function addsConnectionAuth(lines: Uint8Array): boolean {
  for (let at = 0; at < lines.length;) {
    const end = lines.indexOf(LF, at) + 1 || lines.length;
    for (const prefix of PREFIXES) {
      if (startsIgnoringCase(lines, at, prefix) && namesScheme(lines, at + prefix.length, end))
        return true;
    }
    at = end;
  }
  return false;
}

/** Checks every list element, because another proxy may have joined several headers. */
function namesScheme(bytes: Uint8Array, start: number, end: number): boolean {
  let at = start;
  do {
    while (at < end && isBlank(bytes[at])) at += 1;
    for (const scheme of SCHEMES) if (startsIgnoringCase(bytes, at, scheme)) return true;
    at = bytes.indexOf(COMMA, at) + 1;
  } while (at > 0 && at < end);
  return false;
}

/** `nego` covers Negotiate and Microsoft's Nego2. */
const SCHEMES = ["ntlm", "nego", "kerberos"];
const PREFIXES = ["authorization:", "proxy-authorization:"];
const CREDENTIALS_BIT = bitOf(NAME.credentials);
