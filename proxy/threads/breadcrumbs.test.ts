import * as fc from "fast-check";
import { expect, test } from "vitest";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { allocateLoops, currentBreadcrumb, loopRegion } from "#watchdog/core/shared-layout.ts";
import type { RowChange } from "#replica/types.ts";
import { readSuspect } from "#routing/quarantine/quarantine-state.ts";
import { withView } from "../sockets/core/word-views.ts";
import { decodeBreadcrumb, noteBatch, noteRequest, noteRow } from "./breadcrumbs.ts";

const ROW: RowChange = {
  table: "services",
  key: ["m1", "web"],
  row: { app_id: "shop", address: "127.0.0.1:80" },
  actorId: "11111111-1111-4111-8111-111111111111",
  version: 42,
};

const IMAGE = { machine_id: "m1", name: "web", address: "127.0.0.1:79", soft_limit: 4 };

test("a row's breadcrumb (the work in progress, for stall reports) names actor, version, table, key and app", () => {
  expect(noted((beat) => noteRow(beat, ROW, IMAGE))).toEqual({
    what: "row",
    actor: ROW.actorId,
    version: 42,
    table: "services",
    key: "m1,web",
    app: "shop",
    previous: IMAGE,
  });
});

test("a stall breadcrumb records that its row came from the second change stream, and so does the suspected change decoded from it", () => {
  const crumb = noted((beat) => noteRow(beat, ROW, IMAGE, 1));
  expect(crumb).toMatchObject({ key: "m1,web", stream: 1, previous: IMAGE });
  expect(readSuspect(crumb)).toMatchObject({ change: { stream: 1 } });
});

test("a stall breadcrumb omits a previous row that is too large, but still identifies the change", () => {
  const decoded = noted((beat) => noteRow(beat, ROW, { ...IMAGE, address: "x".repeat(600) }));
  expect(decoded).toMatchObject({ what: "row", version: 42, key: "m1,web" });
  expect(decoded).not.toHaveProperty("previous");
});

test("a stall breadcrumb marks a change that takes something out of service", () => {
  const stopped = { ...ROW, table: "machines", key: ["m1"], row: { state: "stopped" } };
  expect(noted((beat) => noteRow(beat, stopped, null))).toMatchObject({
    isDown: true,
    previous: null,
  });
  expect(noted((beat) => noteRow(beat, ROW, null))).not.toHaveProperty("isDown");
});

test("a stall breadcrumb for a batch has the row count, the change stream position and the first versions", () => {
  const rows = [ROW, { ...ROW, version: 43 }, ROW];
  const watermark = { databaseId: "d", dbVersion: 900 };
  expect(noted((beat) => noteBatch(beat, rows, watermark))).toEqual({
    what: "batch",
    rows: 3,
    until: 900,
    first: [`42 of ${ROW.actorId}`, `43 of ${ROW.actorId}`],
  });
});

test("a stall breadcrumb for a deleted row names no app", () => {
  const decoded = noted((beat) => noteRow(beat, { ...ROW, row: null }, null));
  expect(decoded).toMatchObject({ what: "row", version: 42 });
  expect(decoded).not.toHaveProperty("app");
});

test.each([
  ["GET /a?token=b HTTP/1.1", "GET /a HTTP/1.1"],
  ["GET /a?token=b?c HTTP/1.0", "GET /a HTTP/1.0"],
  ["GET http://ada:pw@shop/a?b HTTP/1.1", "GET http://shop/a HTTP/1.1"],
  [`GET /a?token=${"b".repeat(600)} HTTP/1.1`, "GET /a"],
])("a stall breadcrumb for a request is its request line without secrets: %s", (line, shown) => {
  const bytes = Buffer.from(`....${line}\r\nHost: shop\r\n\r\n`);
  const headBytes = Math.min(512, bytes.length - 4);
  for (const source of [bytes, withView(Buffer.from(bytes))]) {
    const turn = { bytes: source, start: 4, end: bytes.length };
    const decoded = noted((beat) => noteRequest(beat, turn));
    expect(decoded).toEqual({ what: "request", line: shown, headBytes });
  }
});

test("decodeBreadcrumb returns a JSON-serializable value for any kind and any bytes", async () => {
  await fc.assert(
    fc.property(
      fc.nat(255),
      fc.double(),
      fc.uint8Array({ maxLength: 512 }),
      (kind, value, bytes) => {
        JSON.stringify(decodeBreadcrumb({ kind, value, bytes, isCut: false }));
      },
    ),
  );
});

function noted(note: (beat: LoopBeat) => void): unknown {
  const buffer = allocateLoops(1);
  note(LoopBeat.attach({ buffer, loop: 0 }, { threadId: 0, nativeThreadId: 0 }));
  const record = currentBreadcrumb(loopRegion(buffer, 0));
  if (record === null) throw new Error("no breadcrumb was recorded");
  return decodeBreadcrumb(record);
}
