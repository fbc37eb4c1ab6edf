/** Asks another app, such as oauth2-proxy or Authelia, whether a request may pass. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { signInUrl } from "#model/settings/setting-syntax.ts";
import { plainName, sentText, unchecked } from "#model/settings/foreign-syntax.ts";
import { fields, listOf, textLike, id } from "#model/settings/setting-shapes.ts";
import { duration, flag, isProxyHeader, type ValueReader } from "#model/settings/setting-values.ts";
import { mayCheck } from "#routing/rules/app-consent.ts";
import { AUTHORITY } from "#routing/rules/rule-settings.ts";
import { defineFilter, type RequestView } from "../../exchange/filter.ts";
import { IDENTITY_HEADERS } from "../../http/core/header-names.ts";
import { authGate, type Decision, forwardNormalized } from "./auth-gate.ts";
import { AUTH_ERRORS } from "./errors.ts";
import { checkOf, decisionOf, signInAt } from "./forward-check.ts";
import { ProtectedPaths } from "./protected-paths.ts";
import { normalizeTarget } from "./public-paths.ts";
import { SHARED_AUTH_SETTINGS } from "./shared-settings.ts";
import { skippedSetOf } from "./skipped-networks.ts";

const identityHeader: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: "a header name of letters, digits and dashes that the proxy does not write itself",
  read(written) {
    const name = typeof written === "string" ? written.toLowerCase() : "";
    const isFree = !isProxyHeader(name) || FORWARDED_IDENTITY.test(name);
    return isFree && /^[a-z0-9-]{1,64}$/.test(name) ? name : undefined;
  },
};

const setting = fields(
  {
    app: id,
    service: id,
    path: textLike(/^\/[!"$-~]{0,1023}$/, 'a path such as "/verify", optionally with a query'),
    identity_headers: listOf(identityHeader, 32),
    timeout_ms: duration(100),
    original_url: flag,
    host: textLike(AUTHORITY, "a hostname in lower case with an optional port"),
    sign_in_url: textLike(
      /^(?:https?:\/\/|\{\{scheme\}\}:\/\/|\/)[!-~]{1,2048}$/,
      "a URL or a path",
    ),
  },
  {
    required: ["app", "path"],
    check: ({ timeout_ms: ms = 0 }) => (ms > TIMEOUT_MS_MAX ? "a timeout_ms of up to 60s" : null),
  },
);

export const forwardAuth = defineFilter({
  name: "forward auth",
  settings: {
    forward_auth: defineSetting(setting, {
      writers: [],
      label: "owned",
      syntax: {
        app: unchecked,
        service: unchecked,
        path: sentText,
        identity_headers: plainName,
        host: sentText,
        sign_in_url: signInUrl,
      },
    }),
    ...SHARED_AUTH_SETTINGS,
  },
  // Ignoring an invalid exemption protects more, not less.
  onInvalid: { deny: ["forward_auth"] },
  errors: AUTH_ERRORS,
  deniesTcp: ({ forward_auth: auth }) => auth !== undefined,
  compile(settings, thread) {
    const { forward_auth: auth, auth_public_paths: paths, auth_skip_networks: skipped } = settings;
    if (auth === undefined) return null;
    const { app, service = "", path } = auth;
    const copied = [...new Set(auth.identity_headers ?? IDENTITY_HEADERS)];
    const identityHeaders = [...new Set([...IDENTITY_HEADERS, ...copied])];

    function decide(request: RequestView): Decision | Promise<Decision> {
      if (request.isSubrequest) {
        // An auth app can protect itself, but its check must not lead to another check.
        const isOwnCheck = request.app === app && request.target === path;
        return isOwnCheck ? { identity: [] } : { error: AUTH_ERRORS.AUTH_UNAVAILABLE };
      }
      if (!mayCheck(request.app, app, thread.settingsOf(app)))
        return { error: AUTH_ERRORS.AUTH_FORBIDDEN };
      const uri = normalizeTarget(request.target);
      if (uri === null) return { error: AUTH_ERRORS.AUTH_PATH_AMBIGUOUS };
      forwardNormalized(request);
      const check = checkOf(request, uri, identityHeaders, auth?.original_url === true);
      const signIn = auth?.sign_in_url && signInAt(auth.sign_in_url, request, check.host, uri);
      return request
        .subrequest({ app, service, target: path, ...check, host: auth?.host ?? check.host })
        .then((result) => decisionOf(result, copied, signIn));
    }

    // Basic auth has already replaced the client's Remote-User. If the auth app is also a source of that
    // header, the machine must not mistake a user of basic auth for one that has signed in there.
    const keepsUser = settings.basic_auth !== undefined && !copied.includes("remote-user");
    const timeoutMs = auth.timeout_ms ?? TIMEOUT_MS;
    return authGate({
      kind: "forward",
      identityHeaders: identityHeaders.filter((name) => !keepsUser || name !== "remote-user"),
      protectedPaths: ProtectedPaths.of(settings),
      publicPaths: paths,
      skippedNetworks: skippedSetOf(skipped),
      timeoutMs,
      // The query is omitted, because it may contain a secret.
      demand: `requires a 2xx response from ${path.split("?", 1)[0]} of the app ${app}`,
      decide,
    });
  },
  describe: () => null,
});

const FORWARDED_IDENTITY = /^x-forwarded-(?:user|email|groups|preferred-username|access-token)$/;
const TIMEOUT_MS = 10_000;
const TIMEOUT_MS_MAX = 60_000;
