import type { IncomingMessage } from "node:http";
import { PassThrough, Readable } from "node:stream";
import { afterAll, expect, test } from "vitest";
import { deserializeValue } from "../../driver/serialized-value.ts";
import { unpackStatements } from "../../store/thread/store-messages.ts";
import { BodyReader } from "./body-reader.ts";
import type { BodyTask } from "./body-tasks.ts";

const APP_DOCUMENT: BodyTask = {
  kind: "module",
  url: new URL("../../../proxy/control/apps/objects/object-bodies.ts", import.meta.url).href,
  options: { kind: "document", objectKind: "apps", id: "shop" },
};
const reader = new BodyReader(100 * 1024 * 1024);
afterAll(() => reader.close());

test("BodyReader parses a 2 MiB blob correctly without blocking the event loop", async () => {
  const blob = Uint8Array.from({ length: 2 * 1024 * 1024 }, (_, index) => index);
  const params = ["10.0.0.7", 1.5, [...blob]];
  const message = request([["INSERT INTO icons VALUES (?, ?, ?, 9007199254740993)", params]]);
  const turns = turnsAfterEnd(message);
  const body = await reader.read(message, { kind: "transaction" });
  expect(turns.stop()).toBeGreaterThan(INLINE_PARSE_TURNS_MAX);
  const stored = unpackStatements(deserializeValue(body.statements)).map((one) => one.params);
  const [[host, real, bytes]] = stored as unknown as [[unknown, unknown, Uint8Array]];
  expect([host, real]).toEqual(["10.0.0.7", 1.5]);
  expect(Buffer.compare(bytes, blob)).toBe(0);
});

test.each<[string, BodyTask, unknown]>([
  ["a transaction", { kind: "transaction" }, [["DELETE FROM t WHERE id = ?", [1]]]],
  ["a SELECT in a transaction", { kind: "transaction" }, ["SELECT 1"]],
  ["a query", { kind: "query" }, ["SELECT ?, ?", [300, [1, 2]]]],
  ["a subscription", { kind: "subscription" }, ["SELECT * FROM t WHERE id = ?", ["it's"]]],
  ["a subscription with a missing parameter", { kind: "subscription" }, ["SELECT ?", []]],
  ["a document", APP_DOCUMENT, { name: "Shop", more: 1 }],
  ["a wrong document", APP_DOCUMENT, { name: 1 }],
  ["tables", { kind: "tables" }, { tables: ["a", "b"] }],
  ["a table list of the wrong type", { kind: "tables" }, { tables: 1 }],
  ["no JSON", { kind: "query" }, undefined],
])("%s gives the same result in a small body and in a large body", async (_title, task, value) => {
  const outcomes = await Promise.all(
    ["", " ".repeat(100_000)].map((space) =>
      reader.read(request(value, space), task).then(
        (body) => Object.entries(body).map(([key, one]) => [key, deserializeValue(one as object)]),
        (error: unknown) => String(error),
      ),
    ),
  );
  expect(outcomes[1]).toEqual(outcomes[0]);
});

test.each(["before", "after"])(
  "read rejects if the request is aborted %s reading starts",
  (when) => {
    const headers = { "content-type": "application/json" };
    const message = Object.assign(new PassThrough(), { headers });
    message.write("[");
    if (when === "before") message.destroy();
    const reading = reader.read(message as unknown as IncomingMessage, { kind: "transaction" });
    message.destroy();
    return expect(reading).rejects.toMatchObject({ code: "ERR_STREAM_PREMATURE_CLOSE" });
  },
);

/** Counts event-loop iterations from the end of the request body until `stop` is called. */
function turnsAfterEnd(message: IncomingMessage): { stop(): number } {
  let count = 0;
  let isClosed = false;
  const turn = (): void => {
    count += 1;
    if (!isClosed) setImmediate(turn);
  };
  message.once("end", turn);
  return {
    stop: () => {
      isClosed = true;
      return count;
    },
  };
}

/** Creates a mock request that delivers its body in 64 KiB chunks. */
function request(value: unknown, space = ""): IncomingMessage {
  const bytes = Buffer.from(space + (JSON.stringify(value) ?? "[1,"));
  const packets = Array.from({ length: Math.ceil(bytes.length / 65_536) }, (_, index) =>
    bytes.subarray(index * 65_536, (index + 1) * 65_536),
  );
  const headers = { "content-type": "application/json" };
  return Object.assign(Readable.from(packets), { headers }) as unknown as IncomingMessage;
}

/** Parsing on the calling thread would finish within this many event-loop iterations. */
const INLINE_PARSE_TURNS_MAX = 5;
