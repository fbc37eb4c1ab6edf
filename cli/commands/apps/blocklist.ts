/** `patina blocklist`: shows and changes the IP ranges that every edge rejects. */
import { readFileSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { addressValue, NetworkSet, readNetwork } from "#base/net/network-set.ts";
import { network, syntaxHint } from "#model/settings/foreign-syntax.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import {
  callJson,
  type ObjectOptions,
  takeOverQuery,
  type WriteResponse,
} from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { printFirst } from "../../terminal/long-output.ts";

/** With `address`, lists only the ranges that contain it. */
export async function list(address: string | undefined, options: ObjectOptions): Promise<void> {
  if (address !== undefined && addressValue(address) === null) {
    throw usageError(visibleText(`"${address}" is not an IP address`));
  }
  const stored = await readList(options);
  const ranges = stored.ranges
    .filter((range) => address === undefined || NetworkSet.read([range])?.has(address) === true)
    .toSorted();
  if (options.json === true) return printJson({ ...stored, ranges });
  if (ranges.length > 0) return printFirst(ranges, print);
  remark(address === undefined ? "the block list is empty" : `${address} is not blocked`);
}

export function add(ranges: readonly string[], options: ObjectOptions): Promise<void> {
  return write("PATCH", { add: rangesOf(ranges) }, options);
}

export async function remove(written: readonly string[], options: ObjectOptions): Promise<void> {
  const ranges = rangesOf(written);
  const listed = new Set((await readList(options)).ranges);
  const missing = ranges.find((range) => !listed.has(range));
  if (missing !== undefined) {
    const hint = '"patina blocklist list ADDRESS" shows the entries that contain an address';
    throw usageError(`${missing} is not an entry of the block list; ${hint}`);
  }
  await write("PATCH", { remove: ranges }, options);
}

export function importFile(file: string, options: ObjectOptions): Promise<void> {
  const ranges = readText(file)
    .split(/\r\n?|\n/)
    .flatMap((line, at) => {
      const words = line.replace(COMMENTS, "").split(/[\s,]+/);
      return words.filter(Boolean).map((word) => rangeOf(word, `${file}:${at + 1}: `));
    });
  // A download that has failed must not unblock everything.
  if (ranges.length === 0) {
    const hint = 'to empty the block list, run "patina blocklist clear"';
    throw usageError(`${file} has no ranges; ${hint}`);
  }
  return write("PUT", { ranges: [...new Set(ranges)] }, options);
}

export function clear(options: ObjectOptions): Promise<void> {
  return write("PUT", { ranges: [] }, options);
}

function readList(options: ObjectOptions): Promise<{ ranges: string[] }> {
  return callJson(apiTarget(options), { method: "GET", path: PATH });
}

async function write(method: "PUT" | "PATCH", body: object, options: ObjectOptions): Promise<void> {
  const path = PATH + takeOverQuery(options);
  const response = await callJson<WriteResponse>(apiTarget(options), { method, path, body });
  if (options.json === true) return printJson(response);
  const { length } = (await readList(options)).ranges;
  const size = `${length} ${length === 1 ? "range" : "ranges"}`;
  print(`the block list ${response.version === null ? "is unchanged, with" : "has"} ${size}`);
}

function rangesOf(words: readonly string[]): string[] {
  return words.flatMap((word) => word.split(/, ?/)).map((range) => rangeOf(range, ""));
}

function rangeOf(written: string, place: string): string {
  const range = readNetwork(written);
  if (range !== null) return range;
  const text = `${place}"${written.slice(0, 64)}" is not an IP address or a CIDR range`;
  throw usageError(visibleText(text + syntaxHint(network, [], written)));
}

function readText(file: string): string {
  try {
    return decodeUserText(readFileSync(file === "-" ? 0 : file));
  } catch (cause) {
    throw usageError(`cannot read ${file}: ${errorText(cause)}`, { cause });
  }
}

const PATH = "/v1/blocklist";
const COMMENTS = /[#;].*/g;
