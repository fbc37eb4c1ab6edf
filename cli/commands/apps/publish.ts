/** `patina publish`: sends machines, apps and hostnames from a JSON file to a replica's API. */
import { readFileSync } from "node:fs";
import { setTimeout as wait } from "node:timers/promises";
import { didYouMean } from "#base/text/did-you-mean.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import {
  fieldPathOf,
  findRepeatedKey,
  formatLocation,
  locateKeys,
  locateOffsets,
  type KeyLocator,
} from "#base/text/key-positions.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import { holdsAccessRule } from "#proxy/control/apps/objects/documents/unknown-fields.ts";
import { unquoteValues } from "#proxy/control/sources/files/quoted-values.ts";
import { callApi, requireSuccess, type ApiOptions } from "../client/api-client.ts";
import { withNode } from "../client/objects-client.ts";
import { print, remark } from "../../terminal/output.ts";

/**
 * Publishes the documents in `file`: one machine, an array of machines, or an object with the
 * arrays `apps`, `hostnames` and `machines`. Each document is an API request body plus an `id`.
 * Stops at the first rejected document and reports its position.
 */
export async function publish(
  file: string,
  options: ApiOptions,
  {
    perSecond = Infinity,
    strict = false,
  }: { readonly perSecond?: number; readonly strict?: boolean } = {},
): Promise<void> {
  const documents = readDocuments(file, strict);
  if (documents.some(({ kind }) => kind === "apps")) {
    // Publishing only machines is frequent, and does not need to load the schema of the settings.
    const { assertRulesWork, outlineOf } = await import("./rule-checks.ts");
    await assertRulesWork(file, documents.map(outlineOf), options);
  }
  for (const [index, { kind, id, document, locate }] of documents.entries()) {
    if (index > 0 && perSecond < Infinity) await wait(1_000 / perSecond);
    const path = `/v1/${kind}/${encodeURIComponent(id)}${strict ? "?strict=true" : ""}`;
    try {
      const response = await callApi(options, {
        method: "PUT",
        path,
        body: withNode(options, kind, document),
      });
      const { status } = response;
      const received = await response.text();
      const located = status === 422 ? withPositions(received, locate) : received;
      const text = await requireSuccess({ status, text: () => Promise.resolve(located) });
      const { version, warnings } = JSON.parse(text) as {
        version: number | null;
        warnings: string[];
      };
      print(`${id}: ${version === null ? "no change" : `version ${version}`}`);
      remark(warnings.map((warning) => `${id}: ${locate(warning)}`));
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      throw new PatinaError(
        error.code,
        `${visibleText(id)} (${index + 1} of ${documents.length}): ${error.message}`,
        { cause: error },
      );
    }
  }
}

interface Published {
  readonly kind: (typeof KINDS)[number];
  readonly id: string;
  readonly document: Readonly<Record<string, unknown>>;
  /** Appends the field's position in the file to an error or warning from the API. */
  readonly locate: (line: string) => string;
}

function readDocuments(file: string, isStrict: boolean): Published[] {
  let text: string;
  let parsed: unknown;
  try {
    text = decodeUserText(readFileSync(file === "-" ? 0 : file));
    parsed = JSON.parse(text);
  } catch (error) {
    throw usageError(`${file}: ${errorText(error)}`, { cause: error });
  }
  let locator: KeyLocator | undefined;
  const placeOf = (path: readonly PropertyKey[]): string =>
    formatLocation(file, (locator ??= locateKeys(text, "json"))(path));
  const lists = listsOf(parsed);
  // The hostnames and machines of a file must not be published without a part that may protect them.
  const repeated = findRepeatedKey(text);
  if (repeated !== null) {
    const place = formatLocation(file, locateOffsets(text)(repeated.offset));
    const problem = `${place}: the key ${repeated.key} is repeated`;
    if (lists !== null && "apps" in lists)
      throw usageError(`${problem}; merge the two, or remove one`);
    remark(`${problem}, so only its last value is used`);
  }
  for (const kind of KINDS.filter((one) => lists?.[one] && !Array.isArray(lists[one]))) {
    if (kind === "apps") throw usageError(`${placeOf([kind])}: apps: not an array; put it in [ ]`);
    remark(`${placeOf([kind])}: ${kind}: not an array, ignored`);
  }
  for (const key of Object.keys(lists ?? {}).filter((one) => !KINDS.some((kind) => kind === one))) {
    const isError = isStrict || holdsAccessRule(key, lists?.[key]);
    const problem = `${key}: unknown field${isError ? "" : ", ignored"}${didYouMean(key, KINDS)}`;
    if (isError) throw usageError(`${placeOf([key])}: ${problem}`);
    remark(`${placeOf([key])}: ${problem}`);
  }
  return KINDS.flatMap((kind) => {
    const list = lists === null ? (kind === "machines" ? [parsed].flat() : []) : lists[kind];
    return (Array.isArray(list) ? (list as unknown[]) : []).map((one, index) => {
      const { id, ...document } = unquoteValues(isObject(one) ? one : {});
      const path = lists !== null ? [kind, index] : Array.isArray(parsed) ? [index] : [];
      const locate = (line: string): string =>
        `${line} (${placeOf([...path, ...fieldPathOf(line)])})`;
      if (typeof id === "string" && id !== "") return { kind, id, document, locate };
      const which = kind === "machines" ? "" : ` of ${kind}`;
      throw usageError(`${file}: document ${index + 1}${which} has no id`);
    });
  });
}

/** Returns the file's lists by kind, or null if it contains one machine or an array of machines. */
function listsOf(parsed: unknown): Readonly<Record<string, unknown>> | null {
  if (!isObject(parsed) || "id" in parsed) return null;
  return KINDS.some((name) => Array.isArray(parsed[name])) ? parsed : null;
}

/** Adds file positions to the errors in a 422 response. */
function withPositions(text: string, locate: Published["locate"]): string {
  const body = JSON.parse(text) as { places?: string[] };
  return JSON.stringify({ ...body, places: body.places?.map(locate) });
}

/** Publication order. Apps come first because hostnames and machines refer to them. */
const KINDS = ["apps", "hostnames", "machines"] as const;
