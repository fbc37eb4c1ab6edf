/**
 * Finds the placeholders of other proxies in a string. Dollar signs, braces and percent signs also occur in
 * passwords, JSON, scripts and URLs, so the patterns require a known name or an unmistakable form.
 */

/** Returns the first placeholder in `text`, or null. */
export function findPlaceholder(text: string): string | null {
  if (!/[${%]/.test(text)) return null;
  // The scripts and templates in a page have their own variables.
  const outsideScripts = text
    .split(/<\/?script/i)
    .filter((_part, at) => at % 2 === 0)
    .join(" ");
  const patterns = /<\/\w/.test(text) ? IN_ANY_TEXT : [...IN_PLAIN_TEXT, ...IN_ANY_TEXT];
  for (const pattern of patterns) {
    const found = pattern.exec(outsideScripts)?.[0];
    if (found !== undefined) return found;
  }
  return null;
}

/** Returns the way to get a placeholder's effect in Patina. */
export function replacementFor(placeholder: string): string {
  const instead = REPLACEMENTS.find(([pattern]) => pattern.test(placeholder))?.[1];
  return instead === undefined ? "write the final text" : `remove it; ${instead}`;
}

/** Returns whether a warning is about text such as `${NAME}`, which a file can contain on purpose as `$${NAME}`. */
export function isAboutVariable(warning: string): boolean {
  return /"\$\{[\w:-]{1,64}\}" is not expanded/.test(warning);
}

const NGINX_NAMES =
  "host|hostname|scheme|https|uri|args|is_args|query_string|request|status|msec|binary_remote_addr|" +
  "document_uri|content_(?:type|length)|" +
  "(?:remote|realip|request|server|proxy|http|sent_http|upstream|ssl|arg|cookie|time|geoip2?|connection)_\\w{1,64}";
const CADDY_NAMES =
  "host|hostport|port|scheme|method|uri|path|query|uuid|client_ip|remote(?:_host|_port|_ip)?|" +
  "(?:tls|upstream)_\\w{1,64}|" +
  "(?:http|env|system|time|header|cookie|query|path|labels|vars|re|rp|err|file)\\.[\\w.-]{1,128}";

const IN_ANY_TEXT = [
  new RegExp(`\\$(?:${NGINX_NAMES})\\b`),
  // Caddy. `{?query}` and `{/path}` in a URI template do not match.
  new RegExp(`(?<![\${])\\{(?:${CADDY_NAMES}|[$>][\\w:-]{1,64})\\}`),
  // HAProxy's sample expressions and log variables, and Apache's variables.
  /%\[[a-z][^\]\s]{0,128}\]|%\{[\w+:,-]{1,64}\}\w{0,4}|(?<![\w%])%(?:ci|cp|fi|fp|si|sp|ID|H[MPQUV]|Ts|ssl[cv])\b/,
  // Envoy's command operators. They cannot be mistaken for percent-encoding.
  /%(?:[A-Z]{2,32}_[A-Z_]{2,64}|PROTOCOL|HOSTNAME|DURATION|[A-Z_]{3,64}(?=\())(?:\([^()]{0,128}\))?(?::\d{1,4})?%/,
  // Go templates, as Traefik and Consul use them.
  /\{\{-? ?(?:\.[A-Z]|env )[^{}]{0,128}\}\}/,
];
const IN_PLAIN_TEXT = [
  /\$\{[\w:-]{1,64}\}|\{\{ ?[a-z][\w.]{0,64} ?\}\}/i,
  // A variable that the user has defined, as the entire value or after an authentication scheme.
  /(?<=^|^Bearer |^Basic )(?:\$[a-z]{2,32}_[a-z_]{1,64}|\$[A-Z][A-Z_]{2,64}|\{[a-z_.]{3,64}\})$/,
];

/** The first match applies. */
const REPLACEMENTS: readonly (readonly [RegExp, string])[] = [
  [/origin/i, "the setting cors returns the request's origin"],
  [/(?:ssl|tls)_c|peer_/i, "with client_certificates, machines receive the header Client-Cert"],
  [/remote_user|auth\.user/, "the settings basic_auth and forward_auth send the user's name"],
  [
    /remote(?!_port|\.port)|client_ip|forwarded.for|real.?ip|\[src\]|%ci/i,
    "machines receive the client's address in X-Forwarded-For",
  ],
  [/scheme|^\$https$|proto\b|ssl_fc/i, "machines receive the scheme in X-Forwarded-Proto"],
  [/request.id|uuid|unique.id|%ID/i, "machines receive the request's ID in X-Request-Id"],
  [/upstream|proxy_host/i, "the setting upstream_host chooses the Host that machines receive"],
  [
    /host|server_name|authority/i,
    "machines receive the client's Host, and a redirect rule keeps it",
  ],
  [/uri|path|args|query/i, "machines receive the path and query, and a redirect rule keeps both"],
  [/^\$http_|header|hdr|^%REQ\(|^\{>/, "the client's headers reach machines under their own names"],
];

/** Matches the placeholders that Patina expands in `forward_auth.sign_in_url`. */
export const SIGN_IN_PLACEHOLDER =
  /\{\{(scheme|host|method|uri|escaped_uri|check\.[a-z0-9-]{1,64})\}\}/g;

/** Matches the placeholders that Patina expands in computed headers. */
export const HEADER_PLACEHOLDER =
  /\{\{(scheme|host|method|uri|client_address|request_id|(?:header|edited)\.[a-z0-9-]{1,64})\}\}/g;
