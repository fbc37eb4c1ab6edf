/**
 * Redacts secrets from values before they are displayed, because logs, errors and command output
 * end up in tickets and chats.
 */

/** Placeholder for a redacted secret. */
export const SECRET = "[secret]";

/**
 * Removes the credentials and query from a URL: `https://ada:pw@host/path?token=x` becomes
 * `https://host/path`. An invalid URL is redacted entirely, because the secret could be anywhere in
 * it.
 */
export function redactUrl(text: string): string {
  const url = URL.parse(text);
  if (url === null || url.host === "") return SECRET;
  return `${url.protocol}//${url.host}${url.pathname}`;
}

/** Like `redactUrl`, but also redacts the path, which is secret in many webhook URLs. */
export function redactUrlAndPath(text: string): string {
  const url = URL.parse(text);
  if (url === null || url.host === "") return SECRET;
  const path = url.pathname === "/" ? "/" : `/${SECRET}`;
  return `${url.protocol}//${url.host}${path}`;
}

/** Like `JSON.parse`, but its errors do not quote the input. */
export function parseSecretJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    // Do not attach the original error as the cause, because causes are logged too.
    throw new SyntaxError("the content is not valid JSON");
  }
}

/**
 * Returns a rejected value in the form that an error message may quote. `path` has the keys that lead to it.
 * The strings of an object are always hidden, because a mistake can put a secret under any key.
 */
export function quotableValue(value: unknown, path: readonly PropertyKey[]): unknown {
  if (value === null || (typeof value !== "string" && typeof value !== "object")) return value;
  const keys = path.map(String);
  if (keys.some((key) => isSecretKey(key) || /basic|passw|secret|token/i.test(key))) return SECRET;
  return Array.isArray(value) ? value.slice(0, QUOTED_MAX).map(quotableItem) : quotableItem(value);
}

function quotableItem(value: unknown): unknown {
  if (typeof value === "string") {
    const start = value.slice(0, SEARCHED_LENGTH);
    return CREDENTIAL.test(start) ? SECRET : start.replace(QUERY, `?${SECRET}`);
  }
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return SECRET;
  const entries = Object.entries(value).slice(0, QUOTED_MAX);
  return Object.fromEntries(
    entries.map(([key, one]) => [
      key,
      typeof one === "string" || typeof one === "object" ? SECRET : one,
    ]),
  );
}

/** Returns whether an app setting, or a field within one, can contain a secret. */
export function isSecretKey(key: string): boolean {
  return SECRET_KEY.test(key.toLowerCase().replaceAll(/[-_]/g, ""));
}

const SECRET_KEY =
  /^(?:basicauth|errorpages|body|(?:headers|cookies|query)(?:regex)?)$|(?:request|response)headers$/;
/** Matches a password hash, a private key, an authorization value and the password in a URL. */
const CREDENTIAL =
  /\$(?:\d\w?|apr1|argon2\w+|scrypt)\$|\{S?SHA\}|PRIVATE KEY|\b(?:Bearer|Basic) |:[^/@]*@/;
/** Matches the query of a URL, but not `(?=`, `(?<=` or `(?P=` in a regular expression. */
const QUERY = /\?(?!(?<=\(\?)[<P]?=).*=.*/s;
/** Messages quote at most 80 characters. */
const QUOTED_MAX = 40;
const SEARCHED_LENGTH = 1_000;
