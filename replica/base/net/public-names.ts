/** Distinguishes the hostnames that a public certificate authority (CA) can certify. */

/** Returns false for an IP address, a name without a domain, and a name in a reserved or private domain. */
export function isPublicName(host: string): boolean {
  return TOP_LEVEL_DOMAIN.test(host) && !PRIVATE_DOMAIN.test(host);
}

/** Returns whether a name is a domain or lies below it. */
export function isWithin(name: string, domain: string): boolean {
  return name === domain || name.endsWith(`.${domain}`);
}

/**
 * Returns whether a name is a wildcard directly below a public suffix, which Chromium rejects. Instead of the
 * Public Suffix List, it knows top-level domains, those below `.arpa`, and the usual ones such as `co.uk`.
 */
export function isSuffixWildcard(name: string): boolean {
  return /^\*\.(?:[^.]+(?:\.arpa)?|(?:ac|co|com|edu|gov|net|org)\.[a-z]{2})$/.test(name);
}

export function suffixWildcardText(wildcard: string): string {
  const suffix = wildcard.slice(2);
  return `browsers reject a wildcard directly below ${suffix}; add a label, as in *.lab.${suffix}`;
}

/** Returns whether an ACME directory URL belongs to Let's Encrypt, which certifies only public names. */
export function isLetsEncrypt(directory: string): boolean {
  return URL.parse(directory)?.hostname.endsWith(".api.letsencrypt.org") === true;
}

/** Applies the config key `proxy.tls.redirect_http`, or the app setting `redirect_https`, to a request's host. */
export function redirectsToHttps(
  setting: boolean | "public" | "when_ready",
  host: string,
): boolean {
  return setting === "public" ? isPublicName(host) : setting !== false;
}

/** The special-use domains of RFC 6761, 6762 and 8375, and the ones that private networks commonly use. */
export const PRIVATE_ZONES: readonly string[] = [
  "corp",
  "example",
  "example.com",
  "example.net",
  "example.org",
  "home",
  "home.arpa",
  "internal",
  "invalid",
  "lan",
  "local",
  "localdomain",
  "localhost",
  "test",
];

const TOP_LEVEL_DOMAIN = /\.[a-z][a-z\d-]+$/;
const PRIVATE_DOMAIN = new RegExp(
  `(?:^|\\.)(?:arpa|${PRIVATE_ZONES.map((zone) => RegExp.escape(zone)).join("|")})$`,
);
