/** `patina query` and `patina exec`: run SQL on a replica through its API. */
import { PatinaError } from "#base/errors.ts";
import { visibleText, visibleJson } from "#base/text/visible-text.ts";
import { INCOMPLETE_HEADER } from "#replica/api/api-types.ts";
import { parseJson } from "#replica/api/body/api-json.ts";
import { callApi, requireSuccess, type ApiOptions } from "../client/api-client.ts";
import { print, printExact, remark } from "../../terminal/output.ts";

/**
 * Prints rows as they arrive, with columns separated by `|`. Control characters are escaped on a
 * terminal.
 */
export async function query(
  sql: string,
  options: ApiOptions & {
    json?: boolean;
    columns?: boolean;
    timer?: boolean;
    timeout?: number;
    param?: string[];
  },
): Promise<void> {
  const body = statement(sql, options.param);
  const path = withTimeout("/v1/queries", options.timeout);
  const answer = await callApi(options, { method: "POST", path, body });
  if (answer.status >= 300) return void (await requireSuccess(answer));
  if (answer.headers[INCOMPLETE_HEADER] !== undefined)
    remark(
      "this host has not caught up with the cluster, so rows may be missing; see patina status",
    );
  // A multi-byte character may be split across two chunks.
  const decoder = new TextDecoder();
  const printEvent = options.json === true ? jsonPrinter() : textPrinter(options);
  let rest = "";
  for await (const bytes of answer.body) {
    const lines = (rest + decoder.decode(bytes, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) printEvent(parseEvent(line));
  }
}

/** Executes one write statement and prints the number of affected rows. */
export async function exec(
  sql: string,
  options: ApiOptions & { timer?: boolean; timeout?: number; param?: string[] },
): Promise<void> {
  const body = [statement(sql, options.param)];
  const path = withTimeout("/v1/transactions", options.timeout);
  const answer = await callApi(options, { method: "POST", path, body });
  const { results, time } = JSON.parse(await requireSuccess(answer)) as {
    results: { rows_affected: number }[];
    time: number;
  };
  const rows = results[0]?.rows_affected ?? 0;
  print(`Rows affected: ${rows}`);
  if (options.timer === true) print(`Run Time: real ${time}`);
}

function withTimeout(path: string, seconds: number | undefined): string {
  return seconds === undefined ? path : `${path}?timeout=${seconds}`;
}

function statement(sql: string, params: readonly string[] | undefined): unknown {
  return params === undefined ? sql : [sql, params];
}

interface QueryEvent {
  readonly columns?: string[];
  readonly row?: [bigint, Cell[]];
  readonly eoq?: { time: number | bigint };
  readonly error?: string;
}

function parseEvent(line: string): QueryEvent {
  const parsed = parseJson(line);
  if (!parsed.ok)
    throw new PatinaError(
      "API_REFUSED",
      `the API returned a line that is not valid JSON: ${parsed.error}`,
    );
  const event = parsed.value as QueryEvent;
  if (event.error !== undefined) throw new PatinaError("API_REFUSED", visibleText(event.error));
  return event;
}

function textPrinter(options: { columns?: boolean; timer?: boolean }): (event: QueryEvent) => void {
  // Piped output is not escaped, so that programs receive the exact values.
  const write = process.stdout.isTTY ? print : printExact;
  return (event) => {
    if (event.columns && options.columns === true) write(event.columns.join("|"));
    if (event.row) write(event.row[1].map(cell).join("|"));
    if (event.eoq && options.timer === true) write(`time: ${event.eoq.time}s`);
  };
}

/** Prints `{"columns": [...], "rows": [...]}` as the rows arrive, with integers of any size. */
function jsonPrinter(): (event: QueryEvent) => void {
  const text = (value: Cell | readonly Cell[]): string => {
    if (Array.isArray(value)) return `[${value.map(text).join(",")}]`;
    return typeof value === "bigint" ? String(value) : visibleJson(JSON.stringify(value));
  };
  // A row is printed once it is known whether a comma must follow it.
  let pending: string | null = null;
  return ({ columns, row, eoq }) => {
    if (columns) printExact(`{"columns":${text(columns)},"rows":[`);
    if (pending !== null) printExact(row ? `${pending},` : pending);
    pending = row ? text(row[1]) : null;
    if (eoq) printExact("]}");
  };
}

type Cell = string | number | bigint | null | bigint[];

function cell(value: Cell): string {
  if (value === null) return "";
  if (!Array.isArray(value)) return String(value);
  const bytes = value.map(Number);
  return `x'${Buffer.from(bytes).toString("hex")}'`;
}
