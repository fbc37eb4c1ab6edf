import { readFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ApiFixture, type LineReader } from "./api-fixture.ts";

// Replays requests recorded against a real Corrosion node, in order, and compares the responses.
// The status, the relevant headers and the body must match, except for timings, the actor ID and
// the entries in `DEVIATIONS`. Both HTTP/2 (used by Corrosion's client) and HTTP/1.1 (used by
// scripts) are tested.

interface Transcript {
  readonly title: string;
  readonly request: {
    readonly method: string;
    readonly path: string;
    readonly headers: Readonly<Record<string, string>>;
    readonly body: unknown;
  };
  readonly response: {
    readonly status: number;
    readonly headers: Readonly<Record<string, string>>;
    readonly body?: string;
    /** The lines of a streaming response. */
    readonly lines?: readonly string[];
  };
}

interface Deviation {
  readonly status?: number;
  readonly body: string;
  /** Whether `body` only has to be a substring of the response. */
  readonly isContained?: boolean;
}

/**
 * Intentional differences from Corrosion, by transcript title. Patina's errors name the failing
 * statement and omit internal layers such as `rusqlite:`. The recording predates Corrosion's commit
 * `3899c6b8`, since which a client's error gets 400 instead of 500.
 */
const DEVIATIONS: ReadonlyMap<string, Deviation> = new Map<string, Deviation>([
  ["named parameters without the colon", { ...refusal("Invalid parameter name: id"), status: 500 }],
  [
    "two statements, second fails: nothing is written",
    { ...refusal("no such table: nope", "statement 2"), status: 500 },
  ],
  // Such a path is more likely a mistyped route of Patina's than one of Corrosion's.
  ["unknown path", { body: '"code":"API_NO_ROUTE"', isContained: true }],
  ["constraint error", refusal("UNIQUE constraint failed: t.id")],
  ["syntax error", refusal("incomplete input")],
  ["select in a transaction", refusal("Execute returned results - did you mean to call query?")],
  // Corrosion runs these without creating a version, so its peers never receive them.
  ["create table over the API", refusal("CREATE is not allowed: only ")],
  ["pragma over the API", refusal("PRAGMA is not allowed: only ")],
  ["begin inside", refusal("BEGIN is not allowed: only ")],
  // Patina reports the position in the JSON value, not serde's line and column.
  ...[
    "an object as parameter",
    "an array that is no bytes as parameter",
    "an array of numbers over 255",
    "statement of a wrong shape",
    "number as a statement",
  ].map((title): [string, Deviation] => [
    title,
    wrongShape(`[0]: data did not match any variant of untagged enum Statement`),
  ]),
  ["not an array", wrongShape("invalid type: map, expected a sequence")],
  // The syntax error is worded by V8, not by serde.
  ["broken JSON", { body: "Failed to parse the request body as JSON: ", isContained: true }],
  // better-sqlite3 does not report the error's offset.
  ["query syntax error", { body: '{"error":"near \\"SELEC\\": syntax error"}' }],
  // Subscription errors also lack the offset.
  ["subscribe unknown column", { body: '{"error":"no such column: nope"}' }],
  ["subscribe broken SQL", { body: '{"error":"near \\"SELEC\\": syntax error"}' }],
  // Corrosion accepts this query but never reports a change for it.
  [
    "subscribe aggregate",
    { status: 400, body: '{"error":"aggregates are not supported', isContained: true },
  ],
  // Corrosion's 401 has no body.
  ["token: none given", { body: "patina tokens admin", isContained: true }],
  ["token: wrong", { body: "patina tokens admin", isContained: true }],
  // Corrosion returns 200 with an error line.
  ["query empty", { status: 400, body: '{"error":"the SQL contains no statement"}' }],
]);

const TRANSCRIPTS = readTranscripts();
/**
 * Writes that were made while each stream was recorded. Each ran after the previous lines arrived.
 */
const WRITES: ReadonlyMap<string, readonly string[]> = new Map([
  [
    "subscribe, then insert, update, delete",
    [
      "INSERT INTO t VALUES (10, 'live')",
      "UPDATE t SET v = 'live2' WHERE id = 10",
      "DELETE FROM t WHERE id = 10",
    ],
  ],
  ["by id, skip_rows, with a write", ["INSERT INTO t VALUES (11, 'skip')"]],
  ["subscribe aggregate", ["INSERT INTO t VALUES (12, 'agg')"]],
  ["subscribe join", ["INSERT INTO kinds (a, b, s) VALUES ('join', 1, 'joined')"]],
  [
    "updates of a table",
    [
      "INSERT INTO t VALUES (20, 'u')",
      "UPDATE t SET v = 'u2' WHERE id = 20",
      "DELETE FROM t WHERE id = 20",
    ],
  ],
  ["updates, composite key", ["INSERT INTO kinds (a, b) VALUES ('u', 7)"]],
]);

let open: ApiFixture;
let guarded: ApiFixture;

describe.each([1, 2] as const)("over HTTP/%i", (httpVersion) => {
  beforeAll(async () => {
    idByRecorded.clear();
    const schemaFiles = [{ name: "transcripts.sql", text: SCHEMA }];
    open = await ApiFixture.start({ schemaFiles, httpVersion });
    guarded = await open.startSibling({
      server: { bearerToken: "secret", endpointName: "db-one" },
    });
  });

  afterAll(async () => {
    await guarded.stop();
    await open.stop();
  });

  test.each(TRANSCRIPTS)("$title: the response matches Corrosion's", async (transcript) => {
    if (isStream(transcript)) return replayStream(transcript);
    const { title, request, response } = transcript;
    const api = /^(?:token|endpoint name):/.test(title) ? guarded : open;
    const { method, path, headers } = request;
    const body = bodyText(title, request.body);
    const answer = await api.call({ method, path, headers, ...body });
    const deviation = DEVIATIONS.get(title);
    const expected = deviation?.body ?? response.body ?? (response.lines ?? []).join("\n");
    const seen = { status: answer.status, text: masked(answer.text) };
    expect(seen).toEqual({
      status: deviation?.status ?? response.status,
      text: deviation?.isContained ? expect.stringContaining(expected) : masked(expected),
    });
    expect(answer.headers["allow"]).toBe(response.headers["allow"]);
    if (response.status !== 200 && response.headers["content-type"] !== undefined) {
      expect(answer.headers["content-type"]).toBe(response.headers["content-type"]);
    }
    for (const sql of WRITES.get(title) ?? []) await open.json("POST", "/v1/transactions", [sql]);
  });
});

test("every entry in DEVIATIONS and WRITES refers to an existing transcript", () => {
  const titles = new Set(TRANSCRIPTS.map((one) => one.title));
  const named = [...DEVIATIONS.keys(), ...WRITES.keys()];
  expect(named.filter((title) => !titles.has(title))).toEqual([]);
});

const SCHEMA = `
CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, v TEXT);
CREATE TABLE kinds (a TEXT NOT NULL, b INTEGER NOT NULL, i INTEGER, r REAL, s TEXT, x BLOB,
  n TEXT NOT NULL DEFAULT 'none', PRIMARY KEY (a, b));
`;

function refusal(error: string, place = "statement 1"): Deviation {
  return { status: 400, body: `{"results":[{"error":"${place}: ${error}`, isContained: true };
}

function wrongShape(error: string): Deviation {
  return { body: `Failed to deserialize the JSON body into the target type: ${error}` };
}

/** Returns the request body as originally sent. Some requests deliberately sent raw text. */
function bodyText(title: string, body: unknown): { body?: string } {
  if (body === null) return {};
  const isRaw = ["broken JSON", "no content type", "wrong content type"].includes(title);
  return { body: isRaw && typeof body === "string" ? body : JSON.stringify(body) };
}

function masked(text: string): string {
  return text
    .replaceAll(/"time":[0-9.e-]+/g, '"time":0')
    .replaceAll(/"actor_id":"[0-9a-f]{32}"/g, '"actor_id":"-"');
}

/** Returns whether a transcript is an open-ended stream that must be read line by line. */
function isStream({ title, response }: Transcript): boolean {
  return response.lines !== undefined && response.status === 200 && !DEVIATIONS.has(title);
}

/** Maps each recorded subscription ID to the ID that our server generated. */
const idByRecorded = new Map<string, string>();

async function replayStream({ title, request, response }: Transcript): Promise<void> {
  if (title.startsWith("after a restart")) await open.restartStreams();
  let { path } = request;
  for (const [recorded, own] of idByRecorded) path = path.replace(recorded, own);
  const stream = await open.lines({
    method: request.method,
    path,
    ...bodyText(title, request.body),
  });
  const { headers } = stream.answer;
  const recorded = response.headers["corro-query-id"] ?? "";
  const own = String(headers["corro-query-id"]);
  expect(own).toBe(idByRecorded.get(recorded) ?? own);
  idByRecorded.set(recorded, own);
  expect(headers["corro-query-hash"]).toBe(response.headers["corro-query-hash"]);
  expect(headers["content-type"]).toBeUndefined();
  const writes = WRITES.get(title) ?? [];
  const expected = (response.lines ?? []).map(masked);
  const before = await stream.take(expected.length - writes.length);
  expect(before.map(masked)).toEqual(expected.slice(0, before.length));
  const subscriber = title === "updates of a table" ? await subscribeAgain() : null;
  for (const [index, sql] of writes.entries()) {
    await open.json("POST", "/v1/transactions", [sql]);
    expect(await stream.take(1)).toEqual([expected[before.length + index]]);
    // Subscriptions lag update streams and merge changes that arrive in the meantime. The recording
    // has every change separately, so wait for each one.
    await subscriber?.take(1);
  }
  subscriber?.close();
  stream.close();
}

/** Opens a second stream on the subscription that is later resumed after the restart. */
function subscribeAgain(): Promise<LineReader> {
  const body = JSON.stringify("SELECT id, v FROM t WHERE id >= 3");
  return open.lines({ path: "/v1/subscriptions?skip_rows=true", body });
}

/** Loads the transcripts. Integers too large for a `number` are preserved as raw JSON. */
function readTranscripts(): Transcript[] {
  const path = new URL("../../tests/vectors/http-api.json", import.meta.url);
  const keepIntegers = (_key: string, value: unknown, context?: { source?: string }): unknown =>
    typeof value === "number" && !Number.isSafeInteger(value) && context?.source !== undefined
      ? JSON.rawJSON(context.source)
      : value;
  return JSON.parse(readFileSync(path, "utf8"), keepIntegers) as Transcript[];
}
