/**
 * Normalizes a published hostname to the form in which it appears in requests. Any host that is
 * valid in a request can be published.
 *
 * `Shop.Example.` becomes `shop.example`, and `bücher.example` becomes `xn--bcher-kva.example`. An
 * IPv6 address is put in brackets, in the compressed form that clients send. `*.name`, `**.name`
 * and `*` are the patterns of `base/net/hostname-patterns.ts`.
 */
import { isIPv6 } from "node:net";
import { domainToASCII } from "node:url";
import { HOST_MARKS } from "#base/net/host-port.ts";
import {
  CATCH_ALL,
  DEEP_LABELS_MAX,
  DEEP_PREFIX,
  isUsablePattern,
} from "#base/net/hostname-patterns.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";

/** Returns the normalized hostname, or null if it is not a valid request host. */
export function readHostname(written: string): string | null {
  const wildcard = written.startsWith("*.") ? "*." : "";
  const host = written.slice(wildcard.length);
  const address = /^\[(.*)\]$/.exec(host)?.[1] ?? host;
  if (isIPv6(address)) return wildcard === "" ? shortForm(address) : null;
  const ascii = ASCII.test(host) ? host.toLowerCase() : domainToASCII(host);
  // Callers normalize a name more than once, so the result must not end with a dot.
  const name = ascii.replace(/(?<!\.)\.+$/, "");
  const isHost = HOST.test(name) && name.length <= LENGTH_MAX;
  return isHost ? `${wildcard}${name}` : null;
}

/** Like `readHostname`, but also accepts a deep wildcard, the catch-all and a port claim such as `:5432`. */
export function readHostnameOrPort(written: string): string | null {
  if (written === CATCH_ALL || isPortClaim(written)) return written;
  if (!written.startsWith(DEEP_PREFIX)) return readHostname(written);
  const wildcard = readHostname(written.slice(1));
  return wildcard !== null && isUsablePattern(`*${wildcard}`) ? `*${wildcard}` : null;
}

/** Describes the input that `readHostname` accepts, for error messages. */
export const HOSTNAME_FORM =
  "a host name of at most 253 characters or an IP address, without scheme, port and path, or *.name";

export const HOSTNAME_OR_PORT_FORM =
  `${HOSTNAME_FORM}, or **.name for any depth below a name of up to ${DEEP_LABELS_MAX} labels, or * for all` +
  " other hosts, or :PORT to claim a TCP port";

/** Compresses an IPv6 address. Returns null if it has a zone ID, which requests never contain. */
function shortForm(address: string): string | null {
  return address.includes("%") ? null : new URL(`http://[${address}]`).hostname;
}

// oxlint-disable-next-line no-control-regex -- The range intentionally covers all of ASCII.
const ASCII = /^[\0-\x7f]*$/;
/**
 * Valid host characters. A literal `*` is rejected because it is never intended, and so is a
 * leading dot, which other software uses as wildcard syntax.
 */
const HOST = new RegExp(`^(?!\\.)[a-z0-9${HOST_MARKS.replace("*", "").replace("-", "\\-")}]+$`);
/** Maximum length of a DNS name. */
const LENGTH_MAX = 253;
