/** Keeps the secrets that a user types into the dashboard out of links and out of the edge's logs. */

/**
 * Returns the part of a typed URL that may appear in the address bar and the browser's history. That excludes
 * its user name, password, path parameters, query and fragment. The result is "" if a password could remain.
 */
export function publicPartOf(url: string): string {
  const [, scheme = "", , rest = ""] = URL_PARTS.exec(url) ?? [];
  // A password can contain "/", "?" or "#", and then extends beyond what looks like the host.
  const mayHavePassword = rest.includes("@") && /:.*@/s.test(url.slice(scheme.length));
  return mayHavePassword ? "" : scheme + rest.replace(/[?#;].*/s, "");
}

/** Like `publicPartOf`, for a search or an app field. Text that is not a URL, such as a name, is unchanged. */
export function publicSearchOf(text: string): string {
  if (!LIKE_URL.test(text)) return text;
  // While a password is being typed, the "@" is still missing, and the password looks like a port.
  return publicPartOf(text).replace(/^([a-z]+:\/\/[^/:[]*):.*/is, "$1");
}

/** Replaces a URL's user name and password. The edge needs to know only that there are some. */
export function maskUrl(url: string): string {
  const [, scheme = "", credentials, rest = ""] = URL_PARTS.exec(url) ?? [];
  return credentials === undefined ? url : `${scheme}${MASK}@${rest}`;
}

/** Like `maskUrl`, for the credentials in a header of the form `Name: value`. */
export function maskHeader(line: string): string {
  return line.replace(/^(authorization\s*:\s*basic +)[a-z0-9+/]+=*$/i, `$1${btoa(MASK)}`);
}

const URL_PARTS = /^([a-z]+:\/\/)?([^/?#]*@)?(.*)$/is;
const LIKE_URL = /^[a-z]+:\/\/|^\S*:\S*@|^[^\s/]+\.[^\s/]+[/?]/i;
const MASK = "user:hidden";
