/**
 * Serves machines that expect another host or no path prefix. The edge that reaches the machine replaces
 * `Host`, because a gateway routes by it. The first edge restores the prefix, because it knows the rule.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { sentText, unchecked } from "#model/settings/foreign-syntax.ts";
import { textLike } from "#model/settings/setting-shapes.ts";
import { flag } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import { AUTHORITY, type Rule } from "#routing/rules/rule-settings.ts";
import { isSitePathRule } from "#routing/rules/site-path-rules.ts";
import { CONTINUE, defineFilter, type Filter } from "../../exchange/filter.ts";
import { plainName } from "../../tls/core/server-names.ts";
import { restorePrefix } from "./rewritten-prefix.ts";
import { upstreamTrust } from "./upstream-trust.ts";

const authority = textLike(
  { test: (text) => text === "" || AUTHORITY.test(text) },
  'a hostname in ASCII or Punycode with an optional port, or "" for the client\'s',
  (text) => text.trim().toLowerCase(),
);

export const upstreamUrls = defineFilter({
  name: "upstream URLs",
  // The connection pool applies `upstream_tls`. Without it, machines are still verified.
  settings: {
    upstream_host: defineSetting(authority, { writers: [], label: "owned", syntax: sentText }),
    rewrite_location: defineSetting(flag, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: null,
    }),
    upstream_tls: defineSetting(upstreamTrust, {
      writers: [],
      label: "owned",
      syntax: { server_name: sentText, ca: unchecked, fingerprint: unchecked },
    }),
  },
  onInvalid: "ignore",
  compile(settings): Filter | null {
    const { upstream_host: upstreamHost = "", rewrite_location: rewrites } = settings;
    if (!(rewrites ?? hasOriginInPaths(settings)))
      return upstreamHost === "" ? null : { upstreamHost };
    return {
      upstreamHost,
      onResponse(request, response) {
        const values = response.editedValues("location");
        const [sent] = values;
        if (sent === undefined || values.length > 1) return CONTINUE;
        const relative = withoutOrigin(sent, request.upstreamHost);
        const isOfOrigin = relative !== sent && request.service.startsWith(SITE_PATH_SERVICE);
        if (rewrites !== true && !isOfOrigin) return CONTINUE;
        const url = restorePrefix(request, relative);
        if (url === sent) return CONTINUE;
        response.removeHeader("location");
        response.addHeader("location", url);
        return CONTINUE;
      },
    };
  },
  describe({ upstream_host: host = "", rewrite_location: rewrites }) {
    const effects = [host && `sends Host: ${host}`, rewrites === true && "rewrites Location"];
    return effects.filter(Boolean).join(", and ") || null;
  },
});

/** Without `rewrite_location`, only such an origin's redirects to its own name are rewritten. */
function hasOriginInPaths(settings: AppSettings): boolean {
  const rules = (settings["routes"] ?? []) as readonly Rule[];
  return rules.some((rule) => rule.upstream_host !== undefined && isSitePathRule(rule));
}

/** Makes a URL on `upstreamHost` relative, so that the client keeps its own scheme, host and port. */
function withoutOrigin(url: string, upstreamHost: string): string {
  const [, scheme = "", named, rest = ""] = /^(https?:)?\/\/([^/?#]+)(.*)$/i.exec(url) ?? [];
  // A browser would read the start of such a path as another host.
  if (named === undefined || upstreamHost === "" || /^\/[/\\\t]/.test(rest)) return url;
  const isUpstream = (DEFAULT_PORTS[scheme.toLowerCase()] ?? [80, 443]).some(
    (port) => withPort(named, port) === withPort(upstreamHost, port),
  );
  if (!isUpstream) return url;
  return rest.startsWith("/") ? rest : `/${rest}`;
}

/** Normalizes an authority. An absent or empty port equals the default (RFC 9110 section 4.2.3). */
function withPort(text: string, defaultPort: number): string {
  const [suffix = "", port] = /:(\d*)$/.exec(text) ?? [];
  const host = plainName(text.slice(0, text.length - suffix.length));
  return `${host}:${port ? Number(port) : defaultPort}`;
}

const DEFAULT_PORTS: Readonly<Record<string, readonly number[]>> = {
  "http:": [80],
  "https:": [443],
};
