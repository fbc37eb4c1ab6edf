/** Parses the snippets of nginx config that only set headers. Any other directive may restrict access. */
import { failure, type Result, success } from "#base/result.ts";

export interface HeaderDirective {
  readonly directive: string;
  readonly side: "request" | "response";
  /** In lower case. */
  readonly name: string;
  /** The value may have nginx's variables. An empty one removes the header, except with `add_header`. */
  readonly value: string;
  /** Set for `add_header` without `always`, which nginx applies only to successes and redirects. */
  readonly skipsErrors?: boolean;
}

/** Adds the variables of `auth_request_set` to `variables`, with the values that `checkHeaderOf` reads. */
export function parseSnippet(
  text: string,
  variables = new Map<string, string>(),
): Result<HeaderDirective[], string> {
  if (text.length > LENGTH_MAX) return failure(`it has more than ${LENGTH_MAX} characters`);
  const found: HeaderDirective[] = [];
  let words = [] as string[];
  let length = 0;
  for (const [token, double, single, bare] of text.matchAll(TOKEN)) {
    length += token.length;
    const word = double ?? single ?? bare;
    if (word !== undefined) words.push(word.replaceAll(/\\(["'\\])/g, "$1"));
    if (token !== ";") continue;
    const [directive = "", ...args] = words;
    words = [];
    const [, variable, header] = /^\$(\w+) \$upstream_http_(\w{1,64})$/.exec(args.join(" ")) ?? [];
    if (directive === "auth_request_set" && variable && header) {
      variables.set(variable, `\${${OF_CHECK}${header.toLowerCase()}}`);
      continue;
    }
    const headers = headersOf(directive, args);
    if (!headers?.every(([name]) => /^\w[\w-]*$/.test(name))) return unsupported(directive);
    const side = /_set_header$|_input_/.test(directive) ? "request" : "response";
    const skipsErrors = directive === "add_header" && args.length === 2;
    for (const [name, value] of headers)
      found.push({ directive, side, name: name.toLowerCase(), value, skipsErrors });
  }
  if (words.length > 0 || length < text.length) return unsupported(words[0]);
  const expanded = found.map((one) => ({
    ...one,
    value: replaceVariables(one.value, (name) => variables.get(name)),
  }));
  // The client always receives the check's cookies.
  return success(
    expanded.filter(
      ({ name, value }) => name !== "set-cookie" || value !== `\${${OF_CHECK}set_cookie}`,
    ),
  );
}

/** Returns the header of the auth check's response that a variable in a parsed directive stands for. */
export function checkHeaderOf(variable: string): string | undefined {
  return variable.startsWith(OF_CHECK)
    ? variable.slice(OF_CHECK.length).replaceAll("_", "-")
    : undefined;
}

export function variablesIn(directives: readonly HeaderDirective[]): string[] {
  return directives.flatMap(({ value }) => value.match(/(?<=\$\{?)\w+/g) ?? []);
}

/** Keeps each variable for which `valueOf` returns undefined. */
export function replaceVariables(
  text: string,
  valueOf: (name: string) => string | undefined,
): string {
  return text.replaceAll(
    /\$\{(\w+)\}|\$(\w+)/g,
    (variable, braced?: string, plain?: string) => valueOf(braced ?? plain ?? "") ?? variable,
  );
}

/** Returns null for another directive, or for options that make the directive conditional. */
function headersOf(directive: string, args: readonly string[]): [string, string][] | null {
  const [name = "", value, ...rest] = args;
  switch (directive) {
    case "proxy_set_header":
    case "grpc_set_header":
    case "add_header":
      return value !== undefined && rest.every((one) => one === "always") ? [[name, value]] : null;
    case "more_set_headers":
    case "more_set_input_headers":
      return args.map((line) => {
        const [before = "", ...after] = line.split(":");
        return [before.trim(), after.join(":").trim()];
      });
    case "more_clear_headers":
    case "more_clear_input_headers":
    case "proxy_hide_header":
      return args.map((one) => [one.replace(/:\s*$/, ""), ""]);
    // Snippets for WebSockets include these two, which change nothing without nginx's cache.
    case "proxy_http_version":
      return name === "1.1" ? [] : null;
    case "proxy_cache_bypass":
      return [];
    default:
      return null;
  }
}

function unsupported(directive = ""): Result<never, string> {
  const quoted = JSON.stringify(directive.slice(0, 40));
  return failure(`the directive ${quoted} is malformed, or does more than set a named header`);
}

/** Matching stops at a brace that opens or closes a block. */
const TOKEN =
  /\s+|#[^\n]*|;|"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|((?!["'])(?:\$\{\w+\}|\\.|[^\s;{}\\])+)/gsy;
const LENGTH_MAX = 32_768;
/** Starts the variables that replace those of `auth_request_set`. */
const OF_CHECK = "auth_response_";
