import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test } from "vitest";
import { DurableResponse } from "./durable-response.ts";

test("each part of a stream is sent only after an fsync that has started after it", async () => {
  const { response, sent, fsyncs } = create();
  response.writeHead(200, {});
  response.write("progress");
  await nextTurn();
  response.end("result");
  expect([sent, response.headersSent]).toEqual([[], true]);
  fsyncs[0]?.resolve();
  await nextTurn();
  expect(sent).toEqual([200, "progress"]);
  fsyncs[1]?.resolve();
  await response.settle();
  expect(sent).toEqual([200, "progress", "result"]);
});

test.each([200, 404, 504])("a failed fsync replaces a %i and all later output", async (status) => {
  const { response, sent, fsyncs } = create();
  response.writeHead(status, {});
  await nextTurn();
  fsyncs[0]?.reject("failure");
  await response.settle();
  response.end("result");
  await response.settle();
  expect([sent, response.destroyed]).toEqual([["failure"], true]);
});

test("a rejection does not wait for the disk", () => {
  const { response, sent } = create();
  response.writeHead(422, {});
  response.end("invalid");
  expect(sent).toEqual([422, "invalid"]);
});

function create() {
  const sent: unknown[] = [];
  const fsyncs: PromiseWithResolvers<void>[] = [];
  const record = (value: unknown): void => void sent.push(value);
  const fsync = (): Promise<void> => {
    const pending = Promise.withResolvers<void>();
    fsyncs.push(pending);
    return pending.promise;
  };
  const inner = { destroyed: false, writeHead: record, write: record, end: record };
  return {
    response: new DurableResponse(inner as never, { fsync, onFailure: record }),
    sent,
    fsyncs,
  };
}
