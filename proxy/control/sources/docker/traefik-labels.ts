/** Warns about Traefik labels that may protect a container, because Patina does not apply them. */
import type { Labels } from "../labels.ts";
import { settingNamesIn } from "./settings-labels.ts";

/** Returns a warning for each label without an equivalent in `own`. It omits values, which can be secret. */
export function warnAboutTraefik(all: Readonly<Record<string, string>>, own: Labels): string[] {
  const settings = settingNamesIn(own);
  const defined = new Set(Object.keys(all).map((name) => MIDDLEWARE.exec(name)?.[1]));
  const warnings = Object.entries(all).flatMap(([name, value]) => {
    const missing = equivalentsOf(name, value, defined).filter(
      (one) => one === null || !settings.includes(one),
    );
    return missing.map((one) => {
      const fix = one === null ? "replace it with app settings" : `set ${one} for the app`;
      return `${name.slice(0, 128)} does not apply, so the app may be open; ${fix}, then remove the label`;
    });
  });
  return warnings.slice(0, WARNINGS_MAX);
}

/** Returns the settings that replace a label. Null stands for a setting that cannot be determined. */
function equivalentsOf(
  name: string,
  value: string,
  definedMiddlewares: ReadonlySet<string | undefined>,
): (string | null)[] {
  const type = MIDDLEWARE.exec(name)?.[2]?.toLowerCase();
  if (type !== undefined) {
    if (HARMLESS.test(type)) return [];
    return [MIDDLEWARES.find(([pattern]) => pattern.test(type))?.[1] ?? null];
  }
  const items = value.split(",").map((one) => one.trim());
  switch (ROUTER.exec(name)?.[1]?.toLowerCase() ?? "") {
    case "middlewares": {
      const names = items.map((one) => one.replace(/@docker$/, ""));
      return names.every((one) => one === "" || definedMiddlewares.has(one)) ? [] : [null];
    }
    case "tls.options":
      return ["client_certificates"];
    case "entrypoints":
      return items.some((one) => PUBLIC_ENTRY_POINT.test(one)) ? [] : ["ip_allow"];
    case "rule":
      return MATCHERS.flatMap(([pattern, setting]) => (pattern.test(value) ? setting : []));
    default:
      return [];
  }
}

const MIDDLEWARE = /^traefik\.(?:http|tcp)\.middlewares\.([^.]+)\.(.+)/i;
const ROUTER = /^traefik\.(?:http|tcp)\.routers\.[^.]+\.(.+)/i;
const HARMLESS = /^(?:compress|retry)\b/;
const MIDDLEWARES = [
  [/^(?:basic|digest)auth\./, "basic_auth"],
  [/^forwardauth\./, "forward_auth"],
  [/^ip(?:allow|white)list\./, "ip_allow"],
  [/^ratelimit\./, "rate_limits"],
  [/^redirectscheme\./, "redirect_https"],
  [/^buffering\./, "body_bytes_max"],
  [/^(?:(?:strip|add)prefix|redirectregex)\./, "routes"],
  [/^headers\.customrequestheaders\./, "request_headers"],
  [/^headers\.accesscontrol/, "cors"],
  [/^headers\./, "response_headers"],
] as const;
/** Matchers that admit only some of a hostname's requests. */
const MATCHERS = [
  [/\bClientIP\s*\(/i, "ip_allow"],
  [/\b(?:Path|Header|Method|Query)\w{0,8}\s*\(/i, "routes"],
] as const;
/** The usual names for ports 80 and 443. Any other entry point may listen on a private address. */
const PUBLIC_ENTRY_POINT = /^(?:web|web-?secure|https?|)$/i;
const WARNINGS_MAX = 10;
