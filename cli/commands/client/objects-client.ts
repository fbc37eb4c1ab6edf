/** Calls the API's object routes on behalf of the commands that list and change objects. */
import { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { usageError } from "../../errors.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { type ApiCall, callApi, requireSuccess, type ApiOptions } from "./api-client.ts";
import { apiTarget, type GlobalOptions } from "./targets.ts";
import { CountLine } from "../../terminal/long-output.ts";

export interface ObjectOptions extends GlobalOptions {
  readonly json?: boolean;
  readonly token?: string;
  readonly takeOver?: boolean;
}

/** The response to a write. `version` is null if nothing changed. */
export interface WriteResponse {
  readonly version: number | null;
}

/** Sends a request and parses the response. Throws `API_REFUSED` unless it succeeded. */
export async function callJson<Body>(api: ApiOptions, call: ApiCall): Promise<Body> {
  return JSON.parse(await requireSupported(await callApi(api, call))) as Body;
}

/** Like `requireSuccess`, but explains the 404 for an unknown route, which is empty up to version 0.8. */
export async function requireSupported(
  response: Parameters<typeof requireSuccess>[0],
): Promise<string> {
  const text = await response.text();
  if (isUnknownRoute(response.status, text)) {
    throw new PatinaError("API_REFUSED", "this replica's version lacks the command; upgrade it");
  }
  return await requireSuccess({ status: response.status, text: () => Promise.resolve(text) });
}

export function isUnknownRoute(status: number, body: string): boolean {
  return status === 404 && (body === "" || parseObject(body)?.["code"] === "API_NO_ROUTE");
}

/** Fetches the pages of a listing, optionally for one app or one owner, until it has more than `enough` items. */
export async function listObjects<Item extends object>(
  api: ApiOptions,
  kind: string,
  { app, node, state }: Partial<Record<"app" | "node" | "state", string | undefined>> = {},
  enough = Infinity,
): Promise<Item[]> {
  const items: Item[] = [];
  using progress = new CountLine();
  const query = new URLSearchParams({
    after: "",
    ...(app !== undefined && { app }),
    ...(node !== undefined && { node }),
    ...(state !== undefined && { state }),
  });
  for (let after: string | null = ""; after !== null && items.length <= enough;) {
    query.set("after", after);
    const response = await callApi(api, { method: "GET", path: `/v1/${kind}?${query.toString()}` });
    const page = JSON.parse(await requireSupported(response)) as Record<string, unknown>;
    items.push(...(page[kind] as Item[]));
    after = page["next"] as string | null;
    // A pager would share the terminal with the progress line.
    if (process.stdout.isTTY) progress.update(`reading ${kind}: ${items.length}`);
  }
  return items;
}

export function objectPath(kind: string, id: string): string {
  // URL normalization would remove these IDs from the path, and the request would reach another
  // route.
  if (/^\.{0,2}$/.test(id)) {
    throw usageError(visibleText(`"${id}" is not a valid ${kind.slice(0, -1)} ID`));
  }
  return `/v1/${kind}/${encodeURIComponent(id)}`;
}

/** Adds the host of `--node` to a machine's document, unless the document names one. */
export function withNode({ node }: ApiOptions, kind: string, document: unknown): unknown {
  return kind === "machines" && node !== undefined ? { node, ...(document as object) } : document;
}

/** Returns the query string for `--node`. */
export function nodeQuery({ node }: ApiOptions): string {
  return node === undefined ? "" : `?node=${encodeURIComponent(node)}`;
}

/** Returns the query string for `--take-over`. */
export function takeOverQuery({ takeOver }: ObjectOptions): string {
  return takeOver === true ? "?take_over=true" : "";
}

/**
 * Writes objects one after another, and prints a line for each or one JSON document. Stops at the
 * first failure. The results up to that point are still printed, because those writes stay in effect.
 */
export async function writeEach(
  ids: readonly string[],
  options: ObjectOptions,
  write: (api: ApiOptions, id: string) => Promise<{ response: object; text: string }>,
): Promise<void> {
  const api = apiTarget(options);
  const results: object[] = [];
  try {
    for (const id of ids) {
      const { response, text } = await write(api, id);
      results.push({ id, ...response });
      if (options.json !== true) print(`${id}: ${text}`);
    }
  } finally {
    if (options.json === true) printJson({ results });
  }
}

/** Deletes objects. */
export function removeObjects(
  kind: string,
  ids: readonly string[],
  options: ObjectOptions,
): Promise<void> {
  return writeEach(ids, options, async (api, id) => {
    const path = `${objectPath(kind, id)}${takeOverQuery(options)}`;
    return { response: await callAndWarn(api, id, { method: "DELETE", path }), text: "removed" };
  });
}

/** Posts an action for each object. `texts` describe a write that changed something, and a no-op. */
export function actOnObjects(
  action: {
    readonly kind: string;
    /** The last segment of the path, with its query. */
    readonly name: string;
    readonly texts: readonly [string, string];
  },
  ids: readonly string[],
  options: ObjectOptions,
): Promise<void> {
  return writeEach(ids, options, async (api, id) => {
    const path = `${objectPath(action.kind, id)}/${action.name}`;
    const response = await callAndWarn(api, id, { method: "POST", path });
    return { response, text: action.texts[response.version === null ? 1 : 0] };
  });
}

/** Prints the warnings of a write, such as that a restricted host has not published it yet. */
async function callAndWarn(api: ApiOptions, id: string, call: ApiCall): Promise<WriteResponse> {
  const response = await callJson<WriteResponse & { warnings?: string[] }>(api, call);
  remark((response.warnings ?? []).map((warning) => `${id}: ${warning}`));
  return response;
}
