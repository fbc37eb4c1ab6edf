/** Finds the Traefik labels that may protect a container, because Patina does not apply them. */
import type { Labels } from "../labels.ts";
import { settingNamesIn } from "./settings-labels.ts";

interface TraefikLabels {
  /** The name of a label for authentication or an allow list, by the setting that the app must have instead. */
  readonly labelByRule: Readonly<Record<string, string>>;
  /** Describes the other labels. Whether they protect anything is uncertain. */
  readonly warnings: readonly string[];
}

/** Returns the labels without an equivalent in `own`. It omits their values, which can be secret. */
export function readTraefikLabels(
  all: Readonly<Record<string, string>>,
  own: Labels,
): TraefikLabels {
  const settings = settingNamesIn(own);
  const defined = new Set(Object.keys(all).map((name) => MIDDLEWARE.exec(name)?.[1]));
  const labelByRule: Record<string, string> = {};
  const warnings: string[] = [];
  for (const [name, value] of Object.entries(all)) {
    const label = name.slice(0, 128);
    for (const setting of equivalentsOf(name, value, defined)) {
      if (setting !== null && settings.includes(setting)) continue;
      if (setting !== null && REQUIRED.includes(setting) && MIDDLEWARE.test(name)) {
        labelByRule[setting] ??= label;
        continue;
      }
      const fix = setting === null ? "replace it with app settings" : `set ${setting} for the app`;
      warnings.push(
        `${label} does not apply, so the app may be open; ${fix}, then remove the label`,
      );
    }
  }
  return { labelByRule, warnings: warnings.slice(0, WARNINGS_MAX) };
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
const REQUIRED = ["basic_auth", "forward_auth", "ip_allow"];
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
