/** Parses TOML, YAML and JSON files, and maps the paths of their fields to lines and columns. */
import { parse as parseToml, TomlError } from "smol-toml";
import { isMap, isNode, isScalar, isSeq } from "yaml";
import { errorText } from "#base/errors.ts";
import {
  findRepeatedKey,
  locateKeys,
  locateOffsets,
  type KeyLocator,
  type Position,
} from "#base/text/key-positions.ts";
import { failure, success, type Result } from "#base/result.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { readYaml, type YamlProblem } from "../yaml-documents.ts";
import type { FileFormat } from "./file-extensions.ts";

/** One top-level value. A YAML file can have several, and a blank file has none. */
export interface ParsedValue {
  readonly value: unknown;
  readonly locate: KeyLocator;
}

interface SyntaxProblem {
  readonly position: Position | null;
  readonly message: string;
}

export function parseFile(
  bytes: Uint8Array,
  format: FileFormat,
): Result<readonly ParsedValue[], SyntaxProblem> {
  let text: string;
  try {
    // The TOML and YAML parsers do not accept a lone carriage return as a line break.
    text = decodeUserText(bytes).replaceAll(/\r(?!\n)/g, "\n");
  } catch (error) {
    return failure({ position: null, message: errorText(error) });
  }
  const parsed = parseText(text, format);
  if (parsed.ok) return parsed;
  const { position, message } = parsed.error;
  const line = position === null ? "" : (text.split("\n")[position.line - 1] ?? "");
  // Text that was pasted from a web page looks correct, so the parser's message does not explain it.
  const pasted = PASTED_CHARACTERS.find(([pattern]) => pattern.test(line))?.[1];
  return pasted === undefined
    ? parsed
    : failure({ position, message: `${message}; the line has ${pasted}` });
}

function parseText(
  text: string,
  format: FileFormat,
): Result<readonly ParsedValue[], SyntaxProblem> {
  try {
    if (format === "yaml") return parseYaml(text);
    if (text.trim() === "") return success([]);
    const parsed = format === "toml" ? success(parseToml(text)) : parsePlainJson(text);
    if (!parsed.ok) return parsed;
    if (format === "toml" && Object.keys(parsed.value as object).length === 0) return success([]);
    let locator: KeyLocator | undefined;
    const locate: KeyLocator = (path) => (locator ??= locateKeys(text, format))(path);
    return success([{ value: parsed.value, locate }]);
  } catch (error) {
    if (!(error instanceof TomlError))
      return failure({ position: null, message: errorText(error) });
    const reason = error.message.split("\n")[0]?.replace("Invalid TOML document: ", "");
    const position = { line: error.line, column: error.column };
    return failure({ position, message: `not valid TOML: ${reason}` });
  }
}

function parsePlainJson(text: string): Result<unknown, SyntaxProblem> {
  try {
    const value: unknown = JSON.parse(text);
    const repeated = findRepeatedKey(text);
    if (repeated === null) return success(value);
    const message = `the key ${repeated.key} is repeated; merge the two, or remove one`;
    return failure({ position: locateOffsets(text)(repeated.offset), message });
  } catch (error) {
    const described = errorText(error);
    const given = /at position (\d+)/.exec(described)?.[1];
    const position = locateOffsets(text)(
      given === undefined ? unexpectedTokenOffset(text) : Number(given),
    );
    const reason = described.replace(/(?: in JSON)? at position.*|, (?:\.{3})?".*/s, "");
    return failure({ position, message: `not valid JSON: ${reason}` });
  }
}

/**
 * Finds an unexpected token, for which `JSON.parse` reports no position, by searching for the
 * shortest prefix that has the same error. Returns the last offset if there is no such token.
 */
function unexpectedTokenOffset(text: string): number {
  let low = 0;
  let high = text.length - 1;
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    try {
      JSON.parse(text.slice(0, middle + 1));
      low = middle + 1;
    } catch (error) {
      if (errorText(error).startsWith("Unexpected token")) high = middle;
      else low = middle + 1;
    }
  }
  return low;
}

function parseYaml(text: string): Result<readonly ParsedValue[], SyntaxProblem> {
  const positionAt = locateOffsets(text);
  const reject = ({ offset, message }: YamlProblem) =>
    failure({ position: positionAt(offset), message: `not valid YAML: ${message}` });
  const documents = readYaml(text);
  if (!documents.ok) return reject(documents.error);
  const values: ParsedValue[] = [];
  for (const { value, root, warning } of documents.value) {
    if (warning !== undefined) return reject(warning);
    if (value === null) continue;
    values.push({ value, locate: (path) => positionAt(yamlOffset(root, path)) });
  }
  return success(values);
}

/** Returns the offset of a key, or of its closest ancestor if it is missing or behind an alias. */
function yamlOffset(root: unknown, path: readonly PropertyKey[]): number {
  let node = root;
  let offset = isNode(root) ? (root.range?.[0] ?? 0) : 0;
  for (const key of path) {
    const pair = isMap(node)
      ? node.items.find((one) => isScalar(one.key) && String(one.key.value) === String(key))
      : undefined;
    const marker: unknown = isSeq(node) ? node.items[Number(key)] : pair?.key;
    if (!isNode(marker)) break;
    offset = marker.range?.[0] ?? offset;
    node = pair === undefined ? marker : pair.value;
  }
  return offset;
}

const PASTED_CHARACTERS = [
  [/\u00a0/, "a non-breaking space"],
  [/[\u2018\u2019\u201c\u201d]/, "a typographic quotation mark"],
] as const;
