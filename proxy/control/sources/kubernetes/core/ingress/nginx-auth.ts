/** Translates ingress-nginx's external authentication to the app setting `forward_auth`. */
import { resolveAuthUrl } from "../auth-destinations.ts";
import type { Model } from "../model.ts";
import type { Annotations } from "./nginx-annotations.ts";
import { translateHeaders } from "./nginx-headers.ts";
import { checkHeaderOf, parseSnippet, replaceVariables, variablesIn } from "./nginx-snippets.ts";
import type { RuleConverter } from "../rules.ts";

interface Context {
  readonly model: Model;
  readonly namespace: string;
  readonly annotations: Annotations;
  readonly converter: RuleConverter;
}

/** Returns the setting for one of the Ingress's hosts, or undefined if there is none or it is refused. */
export function readForwardAuth(context: Context, host: string): { app: string } | undefined {
  const { model, namespace, annotations, converter } = context;
  const url = annotations.get("auth-url");
  if (url === undefined) return undefined;
  if (!/^(?:GET|HEAD)$/i.test(annotations.get("auth-method") ?? "GET"))
    annotations.refuse("auth-method", "checks always use GET");
  const snippet = readAuthSnippet(context);
  const options = {
    host: snippet?.host,
    original_url: true,
    sign_in_url: readSignIn(annotations),
    identity_headers: readIdentityHeaders(annotations),
  };
  const found = resolveAuthUrl(model, { kind: "Ingress", namespace }, url, host, snippet?.settings);
  if (!found.ok) return annotations.refuse("auth-url", found.error);
  const { key, attached, path } = found.value;
  const setting = { app: converter.use(key, attached), path, ...options };
  const read = model.settings.readSettings({ forward_auth: setting });
  if (!read.ok) return annotations.refuse("auth-url", read.error);
  return read.value["forward_auth"] as typeof setting;
}

/** Returns the lower-case names of the check's response headers that replace those of the client. */
export function readIdentityHeaders(annotations: Annotations): string[] {
  const listed = (annotations.list("auth-response-headers") ?? []).map((one) => one.toLowerCase());
  const snippet = parseSnippet(annotations.get("configuration-snippet") ?? "");
  const used = variablesIn(snippet.ok ? snippet.value : []).flatMap(
    (one) => checkHeaderOf(one) ?? [],
  );
  const added = [...new Set(used)].filter((name) => !listed.includes(name));
  if (added.length > 0)
    annotations.notes.add(
      `Because of auth_request_set, the pods also receive the check's ${added.join(", ")}`,
    );
  // The client always receives the check's cookies.
  return [...listed, ...added].filter((name) => name !== "set-cookie");
}

/** Returns the `X-Forwarded-Host` of checks if it is fixed, and the settings that add the other headers. */
function readAuthSnippet({ model, annotations }: Context) {
  const refuse = (reason: string) => annotations.refuse("auth-snippet", reason);
  const parsed = parseSnippet(annotations.get("auth-snippet") ?? "");
  if (!parsed.ok) return refuse(parsed.error);
  const host = parsed.value.find(
    (one) => one.name === "x-forwarded-host" && !one.value.includes("$"),
  );
  const others = parsed.value.filter(({ name, value }) => {
    const template = replaceVariables(value, (one) => PLACEHOLDERS.get(one));
    return CHECK_HEADERS.get(name) !== template;
  });
  const headers = translateHeaders(others.filter((one) => one !== host));
  if (!headers.ok) return refuse(headers.error);
  const { fields, settings, notes } = headers.value;
  // Another `Host` could reach parts of a shared auth Service that the operator has not listed.
  const [name = headers.value.host && "host"] = Object.values(settings).flatMap(Object.keys);
  if (name !== undefined) return refuse(`checks cannot have this value in the header ${name}`);
  for (const note of notes) annotations.notes.add(note);
  const read = model.settings.readSettings({ request_headers: fields["request_headers"] });
  return read.ok ? { host: host?.value, settings: read.value } : refuse(read.error);
}

/** Like ingress-nginx, adds the client's URL as a parameter unless the annotation already has it. */
function readSignIn(annotations: Annotations): string | undefined {
  const written = annotations.get("auth-signin");
  if (written === undefined) return undefined;
  const parameter = annotations.get("auth-signin-redirect-param") ?? "rd";
  const hasParameter = written.includes(`?${parameter}=`) || written.includes(`&${parameter}=`);
  const added = `${written.includes("?") ? "&" : "?"}${parameter}=$scheme://$host$escaped_request_uri`;
  const ofCheck = new Map<string, string>();
  for (const name of ["auth-snippet", "configuration-snippet"])
    parseSnippet(annotations.get(name) ?? "", ofCheck);
  const plain = (hasParameter ? written : written + added)
    .replaceAll(/\$\{(uri|is_args|args|query_string)\}(?!\w)/g, "$$$1")
    .replaceAll(
      /\$(?:document_)?uri\b(?:(?:\$is_args|\?)\$(?:args|query_string)\b)?/g,
      "${request_uri}",
    );
  const url = replaceVariables(
    replaceVariables(plain, (name) => ofCheck.get(name)),
    (name) => {
      const header = checkHeaderOf(name);
      return header === undefined ? PLACEHOLDERS.get(name) : `{{check.${header}}}`;
    },
  );
  if (/^[^?]*\$/.test(url)) return annotations.ignore("auth-signin", NO_SIGN_IN);
  // A visitor who can sign in is better off than one who gets 401.
  return replaceVariables(url, (name) => {
    annotations.notes.add(`The variable $${name} in auth-signin is not supported, and is empty`);
    return "";
  });
}

export const NO_SIGN_IN = "its host or path has an unsupported variable, so clients get 401";

/** The headers that every check has, in addition to those of other requests. */
const CHECK_HEADERS: ReadonlyMap<string, string> = new Map([
  ["content-length", ""],
  ["x-real-ip", "$remote_addr"],
  ["x-forwarded-method", "{{method}}"],
  ["x-forwarded-uri", "{{uri}}"],
  ["x-original-method", "{{method}}"],
  ["x-original-uri", "{{uri}}"],
  ["x-original-url", "{{scheme}}://{{host}}{{uri}}"],
  ["x-auth-request-redirect", "{{uri}}"],
]);
const PLACEHOLDERS: ReadonlyMap<string, string> = new Map([
  ["scheme", "{{scheme}}"],
  ["pass_access_scheme", "{{scheme}}"],
  ["host", "{{host}}"],
  ["http_host", "{{host}}"],
  ["server_name", "{{host}}"],
  ["best_http_host", "{{host}}"],
  ["request_method", "{{method}}"],
  ["request_uri", "{{uri}}"],
  ["escaped_request_uri", "{{escaped_uri}}"],
]);
