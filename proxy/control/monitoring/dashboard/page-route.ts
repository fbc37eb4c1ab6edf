/**
 * Serves the dashboard's static files under `/dashboard/`. They contain no data and need no token,
 * because a browser must load the login form first. This module is imported when the
 * page is first requested.
 */
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import type { ApiMessage, ApiResponse } from "#replica/api/server/http-exchange.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { PageFile } from "./page-files.ts";

/** Responds to a request whose path is `/`, `/dashboard` or below `/dashboard/`. */
export async function handlePage(
  { method, headers }: ApiMessage,
  response: ApiResponse,
  path: string,
): Promise<void> {
  if (method !== "GET" && method !== "HEAD") throw new HttpProblem(405, "", { allow: "GET,HEAD" });
  if (!path.startsWith(PREFIX)) {
    response.writeHead(302, { location: `.${PREFIX}`, "content-length": 0 });
    return void response.end();
  }
  // Only prepared files are served, so a request path never reaches the file system.
  const file = (await loadFiles()).get(path.slice(PREFIX.length));
  if (file === undefined) throw new HttpProblem(404, "");
  const common = { ...PAGE_HEADERS, etag: file.etag };
  if (headers["if-none-match"] === file.etag) {
    response.writeHead(304, common);
    return void response.end();
  }
  const isGzipped = ACCEPTS_GZIP.test(String(headers["accept-encoding"]));
  const body = isGzipped ? file.gzippedBody : file.body;
  response.writeHead(200, {
    ...common,
    "content-type": file.contentType,
    "content-length": body.length,
    ...(isGzipped && { "content-encoding": "gzip" }),
  });
  if (method === "GET") response.write(body);
  response.end();
}

/** Prepares the files once, on another thread so that replication is not delayed. */
function loadFiles(): Promise<PageFiles> {
  files ??= once(
    // Node's warning about its type stripping API would be a line in the log that is not JSON.
    new Worker(WORKER, { execArgv: ["--disable-warning=ExperimentalWarning"] }),
    "message",
  ).then(
    ([prepared]) => prepared as PageFiles,
    (error: unknown) => {
      files = null;
      throw error;
    },
  );
  return files;
}

type PageFiles = ReadonlyMap<string, PageFile>;

let files: Promise<PageFiles> | null = null;

const WORKER = new URL("./page-worker.ts", import.meta.url);
const PREFIX = "/dashboard/";
const ACCEPTS_GZIP = /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/i;
const PAGE_HEADERS = {
  "content-security-policy": [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    // If a script fails, the browser must not submit the login form to a URL.
    "form-action 'none'",
    "frame-ancestors 'none'",
    // These two make `innerHTML` and similar APIs throw, so text from customers cannot become markup.
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ].join("; "),
  "cross-origin-resource-policy": "same-origin",
  "referrer-policy": "no-referrer",
  "x-content-type-options": "nosniff",
  // Revalidate on each load, so that the page changes together with the API after an upgrade.
  "cache-control": "no-cache",
  vary: "accept-encoding",
};
