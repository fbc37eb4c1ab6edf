/**
 * Parses a request body as JSON, validates its shape, and converts it to the format that the store
 * or the query threads expect.
 *
 * Each task depends only on the body, so a large body can be processed on a worker thread.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import type { Result } from "#base/result.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import type { Statement } from "../../types.ts";
import { queryError } from "../../query/errors.ts";
import {
  bindParameters,
  expandParameters,
  parameterNames,
  type BoundParameters,
  type ParameterNames,
} from "../../query/parameters.ts";
import type { MaybeSerialized } from "../../driver/serialized-value.ts";
import { errorToRecord, storeError, type ErrorRecord } from "../../store/errors.ts";
import { firstKeyword, tokenize } from "../../store/sql/sql-text.ts";
import { packStatements, type PackedStatements } from "../../store/thread/store-messages.ts";
import { parseJson } from "./api-json.ts";
import { HttpProblem } from "../server/http-problem.ts";
import { readStatement, readStatements } from "./statements.ts";

/** Specifies how to interpret a request body. */
export type BodyTask =
  | { readonly kind: "transaction" }
  | { readonly kind: "query" }
  | { readonly kind: "subscription" }
  | { readonly kind: "tables" }
  /** Returns the parsed JSON of a body that is small by default, for the route to validate. */
  | { readonly kind: "json"; readonly bytesMax?: number }
  | {
      readonly kind: "module";
      /** URL of a `BodyModule`. It is passed by URL, so that a worker thread can load it. */
      readonly url: string;
      /** Plain data for the module. */
      readonly options: unknown;
      /** Replaces the reader's size limit. */
      readonly bytesMax?: number | undefined;
      /** See `JsonParserOptions`. */
      readonly requiresUniqueKeys?: boolean;
    };

/** A module that validates and converts the bodies of routes outside the replica. */
interface BodyModule {
  /** Returns an object of plain data, which may be copied between threads. */
  readonly parseBody: (json: unknown, options: unknown) => Promise<object> | object;
}

/** The result type for each kind of `BodyTask`. */
export interface BodyByKind {
  readonly transaction: {
    readonly count: number;
    /** Set if the body is well-formed but cannot run, as with a wrong parameter or a SELECT. */
    readonly refusal: ErrorRecord | null;
    readonly statements: MaybeSerialized<PackedStatements>;
  };
  readonly query: { readonly statement: MaybeSerialized<Statement> };
  readonly subscription: {
    readonly refusal: ErrorRecord | null;
    /** The SQL with its parameters replaced by their values. */
    readonly sql: MaybeSerialized<string>;
  };
  readonly json: { readonly value: unknown };
  readonly module: { readonly value: object };
  readonly tables: { readonly names: readonly string[] };
}

/** Runs body tasks. Each thread that parses bodies has one instance. */
export class BodyTasks {
  readonly #texts = new SqlTexts();
  readonly #loaderByUrl = new Map<string, () => Promise<BodyModule>>();

  /** Processes a body. Throws `HttpProblem` for invalid JSON (400) or the wrong shape (422). */
  async run(task: BodyTask, body: Buffer): Promise<BodyByKind[BodyTask["kind"]]> {
    // Only SQL parameters can contain blobs.
    const hasBytes = ["transaction", "query", "subscription"].includes(task.kind);
    const requiresUniqueKeys = task.kind === "module" && task.requiresUniqueKeys === true;
    const parsed = parseJson(body.toString("utf8"), { hasBytes, requiresUniqueKeys });
    if (!parsed.ok) {
      const reason = encodingProblem(body) ?? parsed.error;
      throw new HttpProblem(400, `Failed to parse the request body as JSON: ${reason}`);
    }
    const { value } = parsed;
    switch (task.kind) {
      case "transaction":
        return this.#transaction(unwrapOr422(readStatements(value)));
      case "query":
        return { statement: unwrapOr422(readStatement(value)) };
      case "subscription": {
        const sql = expandParameters(unwrapOr422(readStatement(value)));
        if (sql.ok) return { refusal: null, sql: sql.value };
        return { refusal: errorToRecord(queryError("QUERY_PARAMETERS", sql.error)), sql: "" };
      }
      case "json":
        return { value };
      case "module":
        return { value: await (await this.#load(task.url)).parseBody(value, task.options) };
      case "tables":
        return { names: readTables(value) };
    }
  }

  #load(url: string): Promise<BodyModule> {
    const load = this.#loaderByUrl.get(url) ?? lazyImport<BodyModule>(() => import(url));
    this.#loaderByUrl.set(url, load);
    return load();
  }

  #transaction(given: readonly Statement[]): BodyByKind["transaction"] {
    const count = given.length;
    try {
      const statements = given.map((statement, index) => {
        const place = `statement ${index + 1}`;
        return toStoreStatement(statement, { index, place, text: this.#texts.read(statement.sql) });
      });
      return { count, refusal: null, statements: packStatements(statements) };
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      return { count, refusal: errorToRecord(error), statements: packStatements([]) };
    }
  }
}

/** Describes an encoding error, which the JSON parser would not report. Null for valid UTF-8. */
function encodingProblem(body: Buffer): string | null {
  try {
    decodeUserText(body);
    return null;
  } catch (error) {
    return errorText(error);
  }
}

function readTables(body: unknown): readonly string[] {
  const tables = typeof body === "object" && body !== null && "tables" in body ? body.tables : null;
  if (Array.isArray(tables) && tables.every((name) => typeof name === "string")) return tables;
  throw wrongShapeError("expected a map with `tables`, a sequence of strings");
}

function unwrapOr422<Value>(read: Result<Value, string>): Value {
  if (read.ok) return read.value;
  throw wrongShapeError(read.error);
}

function wrongShapeError(reason: string): HttpProblem {
  const text = `Failed to deserialize the JSON body into the target type: ${reason}`;
  return new HttpProblem(422, text);
}

/** Facts about a SQL string that are needed before it is sent to the store. */
interface SqlText {
  readonly isReading: boolean;
  readonly parameters: ParameterNames;
}

/**
 * Analyzes SQL strings and caches the results. Clients send the same few statements repeatedly,
 * thousands of times in a bulk write.
 */
class SqlTexts {
  readonly #known = new Map<string, SqlText>();

  read(sql: string): SqlText {
    const known = this.#known.get(sql);
    if (known !== undefined) return known;
    const isReading = READING.has(firstKeyword(tokenize(sql)));
    const text: SqlText = { isReading, parameters: parameterNames(sql) };
    if (sql.length > TEXT_LENGTH_MAX) return text;
    if (this.#known.size >= TEXTS_MAX) this.#known.clear();
    this.#known.set(sql, text);
    return text;
  }
}

/**
 * Converts a statement's parameters to the store's format: an array for `?` placeholders, otherwise
 * an object keyed by name without the prefix character.
 *
 * Throws `STORE_SQL` for a SELECT, whose rows would be discarded, and `QUERY_PARAMETERS` for
 * invalid parameters. Both happen before any statement runs.
 */
function toStoreStatement(
  statement: Statement,
  known: { readonly index: number; readonly place: string; readonly text: SqlText },
): Statement {
  const { index, place, text } = known;
  if (text.isReading) {
    const reason = "Execute returned results - did you mean to call query?";
    throw storeError("STORE_SQL", `${place}: ${reason}`, { details: { index } });
  }
  const bound = bindParameters(statement, text.parameters);
  if (!bound.ok) throw queryError("QUERY_PARAMETERS", `${place}: ${bound.error}`);
  const params = toStoreParams(bound.value);
  if (params === null) {
    throw queryError(
      "QUERY_PARAMETERS",
      `${place}: the statement has both ? and named parameters; use only one kind`,
    );
  }
  return { sql: statement.sql, params };
}

function toStoreParams(bound: BoundParameters): NonNullable<Statement["params"]> | null {
  const { positional, named } = bound;
  if (named === null) return positional;
  return positional.length === 0 ? named : null;
}

const READING: ReadonlySet<string> = new Set(["SELECT", "VALUES"]);
/**
 * Maximum number of cached SQL strings. Matches the size of the store's prepared statement cache.
 */
const TEXTS_MAX = 256;
/** Longer SQL strings are not cached. They usually contain literals and are rarely sent twice. */
const TEXT_LENGTH_MAX = 4_096;
