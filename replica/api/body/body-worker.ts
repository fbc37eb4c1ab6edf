/**
 * Entry point of the worker thread that parses large request bodies. Results that can be as large
 * as the body are serialized here, so that the API thread can forward them without deserializing
 * them.
 */
import { parentPort } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { buffersOf, serializeValue } from "../../driver/serialized-value.ts";
import { errorToRecord } from "../../store/errors.ts";
import { HttpProblem } from "../server/http-problem.ts";
import type { BodyResponse, BodyRequest } from "./body-messages.ts";
import { BodyTasks, type BodyByKind, type BodyTask } from "./body-tasks.ts";

assert(parentPort !== null, "body-worker.ts must run in a worker thread");
const port = parentPort;
const tasks = new BodyTasks();
/** Bodies are processed one at a time, because each can need several times its size in memory. */
let turn: Promise<void> = Promise.resolve();
port.on("message", (request: BodyRequest) => {
  turn = turn.then(() => answer(request));
});

async function answer({ id, task, body }: BodyRequest): Promise<void> {
  try {
    const { value, buffers } = serializedBody(await tasks.run(task, Buffer.from(body)));
    send({ kind: "read", id, value }, buffers);
  } catch (error) {
    if (error instanceof HttpProblem) {
      send({ kind: "refused", id, status: error.status, reason: error.message });
    } else {
      send({ kind: "failed", id, error: errorToRecord(error) });
    }
  }
}

function serializedBody(value: BodyByKind[BodyTask["kind"]]): {
  readonly value: BodyByKind[BodyTask["kind"]];
  readonly buffers: ArrayBuffer[];
} {
  if ("statements" in value) {
    const statements = serializeValue(value.statements);
    return { value: { ...value, statements }, buffers: buffersOf(statements) };
  }
  if ("statement" in value) {
    const statement = serializeValue(value.statement);
    return { value: { statement }, buffers: buffersOf(statement) };
  }
  if ("sql" in value && value.sql.length > SHORT_LENGTH) {
    const sql = serializeValue(value.sql);
    return { value: { ...value, sql }, buffers: buffersOf(sql) };
  }
  return { value, buffers: [] };
}

function send(message: BodyResponse, buffers: ArrayBuffer[] = []): void {
  port.postMessage(message, buffers);
}

/** SQL up to this length is sent unserialized. Copying it takes less time than compiling it. */
const SHORT_LENGTH = 1024 * 1024;
