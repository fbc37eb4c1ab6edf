/**
 * Formats the edge's own errors as HTML or JSON for clients that ask for one of them. It runs on the edge on
 * which the error occurs. Responses from machines are never replaced.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { errorPage } from "#model/settings/setting-syntax.ts";
import { unchecked } from "#model/settings/foreign-syntax.ts";
import { mapOf, textLike } from "#model/settings/setting-shapes.ts";
import type { ValueReader } from "#model/settings/setting-values.ts";
import { CONTINUE, defineFilter, type Filter } from "../../exchange/filter.ts";
import { REASONS } from "../../http/reason-phrases.ts";
import { weightsOf } from "../../http/weighted-list.ts";

const key = textLike(
  /^(?:[45](?:\d\d|xx)|[a-z][a-z0-9_]{2,63})$/,
  'an error code, a status such as "503" or "5xx", or "default"',
  (text) => text.toLowerCase(),
);
const page: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: "HTML of at most 65,536 characters and 100 placeholders",
  read: (html) =>
    typeof html === "string" &&
    html.length <= 65_536 &&
    (html.match(PLACEHOLDER)?.length ?? 0) <= 100
      ? html
      : undefined,
};

export const errorPages = defineFilter({
  name: "error pages",
  settings: {
    error_pages: defineSetting(
      { ...mapOf(key, page, 32), isMap: true },
      { writers: ["token", "namespace"], label: "owned", syntax: [unchecked, errorPage] },
    ),
  },
  onInvalid: "ignore",
  compile: ({ error_pages: pages = {} }): Filter => ({
    onError(request, { code, status }, { lines, message }) {
      const format = message === undefined ? null : formatOf(request.headerValues("accept"));
      if (format === null) return CONTINUE;
      const values = { status, code, message, request_id: request.requestId };
      const keys = [code.toLowerCase(), String(status), `${Math.floor(status / 100)}xx`, "default"];
      const template = keys.map((one) => pages[one]).find((html) => html !== undefined);
      const body =
        format === HTML
          ? fill(template ?? DEFAULT_PAGE, {
              ...values,
              reason: REASONS[status],
              host: request.host,
            })
          : `${JSON.stringify(values)}\n`;
      const others = lines.filter((line) => !line.startsWith("content-type:"));
      return request.reply({
        status,
        lines: [`content-type: ${format}`, "cache-control: no-store", ...others],
        body: Buffer.from(body),
      });
    },
  }),
});

/** Returns null unless the client names HTML or JSON itself. A wildcard, as curl sends it, does not count. */
function formatOf(accept: readonly string[]): typeof HTML | typeof JSON_TYPE | null {
  if (accept.length === 0) return null;
  const weights = weightsOf(accept);
  const html = weights.get("text/html") ?? 0;
  const json = Math.max(0, ...[...weights].map(([type, q]) => (/[/+]json$/.test(type) ? q : 0)));
  const best = Math.max(html, json);
  if (best === 0 || (weights.get("text/plain") ?? 0) > best) return null;
  return html >= json ? HTML : JSON_TYPE;
}

function fill(
  template: string,
  values: Readonly<Record<string, string | number | undefined>>,
): string {
  return template.replaceAll(PLACEHOLDER, (_all, name: string) =>
    String(values[name] ?? "").replaceAll(
      /[&<>"']/g,
      (character) => `&#${character.charCodeAt(0)};`,
    ),
  );
}

const PLACEHOLDER = /\{\{ ?(status|reason|code|message|request_id|host) ?\}\}/g;
const HTML = "text/html; charset=utf-8";
const JSON_TYPE = "application/json";

/** The error page that browsers get if neither the app nor the platform has one. It loads nothing else. */
const DEFAULT_PAGE = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{{status}} {{reason}}</title>
<style>
body { font: 1rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 18vh auto; padding: 0 1.5rem }
h1 { font-size: 1.75rem; line-height: 1.2; margin: 0 }
dl { display: grid; grid-template-columns: auto 1fr; gap: .25rem 1rem; margin-top: 2rem; padding-top: 1rem;
  border-top: 1px solid #8885; font-size: .875rem; opacity: .75 }
dd { margin: 0; font-family: ui-monospace, monospace; overflow-wrap: anywhere }
</style>
</head>
<body>
<main>
<h1>{{status}} {{reason}}</h1>
<p>{{message}}</p>
<dl><dt>Error</dt><dd>{{code}}</dd><dt>Request ID</dt><dd>{{request_id}}</dd></dl>
</main>
</body>
</html>
`;
