/**
 * Prepares the files of the dashboard for browsers. This takes the place of a build step: it follows
 * the imports of the page's entry module, removes TypeScript types, and points the imports of npm
 * packages at copies that the edge serves. In the npm package, the modules are already JavaScript.
 */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { stripTypeScriptTypes } from "node:module";
import { basename, extname, posix } from "node:path";
import { gzipSync } from "node:zlib";

export interface PageFile {
  readonly contentType: string;
  readonly etag: string;
  readonly body: Uint8Array;
  readonly gzippedBody: Uint8Array;
}

/** Returns every file of the page by its path below `/dashboard/`. The HTML has the empty path. */
export function readPageFiles(): Map<string, PageFile> {
  const modules = readModules();
  const texts = new Map([...modules, ["", pageHtml([...modules.keys()])]]);
  texts.set("vendor/uplot.css", readPackageFile("uplot/dist/uPlot.min.css"));
  for (const path of ASSETS) texts.set(path, readFileSync(new URL(path, ENTRY), "utf8"));
  return new Map([...texts].map(([path, text]) => [path, pageFile(path, text)]));
}

function readModules(): Map<string, string> {
  const modules = new Map<string, string>();
  const paths = new Set([ENTRY_NAME]);
  // Iterating over a Set also visits the entries that are added during the loop.
  for (const path of paths) {
    const directory = posix.dirname(path);
    const code = readModule(path).replaceAll(IMPORT, (_, keyword: string, specifier: string) => {
      const target = LIBRARIES.get(specifier)?.path ?? posix.join(directory, specifier);
      if (target.startsWith("../")) throw new Error(`${path} imports server code: ${specifier}`);
      paths.add(target);
      return `${keyword}"./${posix.relative(`/${directory}`, `/${target}`)}"`;
    });
    modules.set(path, code);
  }
  return modules;
}

function readModule(path: string): string {
  const library = [...LIBRARIES.values()].find((one) => one.path === path);
  // Source maps are not served, and a browser's developer tools would report them as missing.
  if (library) return readPackageFile(library.source).replace(/^\/\/# sourceMappingURL=.*/m, "");
  const text = readFileSync(new URL(path, ENTRY), "utf8");
  return extname(path) === ".ts" ? stripTypeScriptTypes(text) : text;
}

function readPackageFile(specifier: string): string {
  return readFileSync(new URL(import.meta.resolve(specifier)), "utf8");
}

/** URLs are relative, so that the page also works behind a proxy that adds a path prefix. */
function pageHtml(modulePaths: readonly string[]): string {
  const styles = ["vendor/uplot.css", ...ASSETS.filter((path) => path.endsWith(".css"))];
  return [
    "<!doctype html>",
    '<html lang="en">',
    '<meta charset="utf-8">',
    '<meta name="viewport" content="width=device-width, initial-scale=1">',
    '<meta name="color-scheme" content="light dark">',
    "<title>Patina</title>",
    '<link rel="icon" href="assets/icon.svg">',
    ...styles.map((path) => `<link rel="stylesheet" href="${path}">`),
    // Without these, the browser would need one round trip for each level of imports.
    ...modulePaths.map((path) => `<link rel="modulepreload" href="${path}">`),
    `<script type="module" src="${ENTRY_NAME}"></script>`,
    "<body><noscript>The Patina dashboard needs JavaScript.</noscript></body>",
    "</html>\n",
  ].join("\n");
}

function pageFile(path: string, text: string): PageFile {
  const body = new TextEncoder().encode(text);
  return {
    contentType: `${MEDIA_TYPES[extname(path)] ?? "text/javascript"}; charset=utf-8`,
    // The tag is weak because it covers both encodings.
    etag: `W/"${createHash("sha256").update(body).digest("base64url")}"`,
    body,
    gzippedBody: new Uint8Array(gzipSync(body)),
  };
}

const ENTRY = new URL("./web/main.ts", import.meta.url);
const ENTRY_NAME = basename(ENTRY.pathname);
const ASSETS = [
  "assets/base.css",
  "assets/components.css",
  "assets/charts.css",
  "assets/views.css",
  "assets/icon.svg",
  "assets/world.svg",
];
/** The npm packages that the page may import, with their ES module and the path it is served at. */
const LIBRARIES: ReadonlyMap<string, { readonly source: string; readonly path: string }> = new Map([
  ["preact", { source: "preact", path: "vendor/preact.mjs" }],
  ["preact/hooks", { source: "preact/hooks", path: "vendor/hooks.mjs" }],
  ["uplot", { source: "uplot/dist/uPlot.esm.js", path: "vendor/uplot.mjs" }],
]);
/** Matches a static import at the start of a line, in formatted or minified code. */
const IMPORT = /^(import\b[^"';]*?from\s*)"([^"]+)"/gm;
const MEDIA_TYPES: Readonly<Record<string, string>> = {
  "": "text/html",
  ".css": "text/css",
  ".svg": "image/svg+xml",
};
