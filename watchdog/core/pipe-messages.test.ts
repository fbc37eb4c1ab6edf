import * as fc from "fast-check";
import { assert, expect, test } from "vitest";
import { AlertOutbox } from "./alert-outbox.ts";
import { alertLine, PipeReader, workLine } from "./pipe-messages.ts";

test("PipeReader parses each line into its message", () => {
  const lines = take("b\nr\nd\ns 20260101T000000000Z-12-main\nf 12\n");
  expect(lines).toEqual([
    { kind: "beat" },
    { kind: "ready" },
    { kind: "notReady" },
    { kind: "stall", id: "20260101T000000000Z-12-main" },
    // Only edges of an earlier version send "f".
    { kind: "unknown" },
  ]);
});

test("lines are parsed regardless of how they are split into chunks", async () => {
  const text = "b\ns id-1\nr\n";
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 12 }), (sizes) => {
      const lines = new PipeReader();
      let rest = text;
      const kinds = sizes.flatMap((size) => {
        const piece = rest.slice(0, size);
        rest = rest.slice(size);
        return lines.take(new TextEncoder().encode(piece)).map((line) => line.kind);
      });
      expect(kinds).toEqual(["beat", "stall", "ready"]);
    }),
  );
});

test("an alert round-trips, and an oversized alert loses its fields", () => {
  const alert = { kind: "table-full", subject: "", msg: "full", fields: { peers: 3 } } as const;
  expect(take(`${alertLine(alert)}\n`)).toEqual([{ kind: "alert", alert }]);
  const large = { ...alert, fields: { text: "x".repeat(20_000), version: 7n } };
  const cut = { ...alert, fields: {} };
  expect(take(`${alertLine(large)}\n`)).toEqual([{ kind: "alert", alert: cut }]);
});

test("a message about work in progress round-trips with a description or null, and an oversized description is replaced", () => {
  const work = { loop: "main", phase: "apply", breadcrumb: { what: "row", key: "m1" } } as const;
  const over = { ...work, breadcrumb: null };
  expect(take(`${workLine(work)}\n${workLine(over)}\n`)).toEqual([
    { kind: "work", work },
    { kind: "work", work: over },
  ]);
  const large = { ...work, breadcrumb: "x".repeat(20_000) };
  const cut = { ...work, breadcrumb: "too long" };
  expect(take(`${workLine(large)}\n`)).toEqual([{ kind: "work", work: cut }]);
});

test.each([2, undefined])(
  "an alert of a later release is posted, with the severity %s or else 3",
  (severity) => {
    const line = JSON.stringify({
      kind: "later-kind",
      subject: "a",
      msg: "b",
      fields: {},
      severity,
    });
    const [message] = take(`a ${line}\n`);
    assert(message?.kind === "alert");
    const times = { retryFirstMs: 1, retryMaxMs: 1, repeatMs: 1, nextRandom: () => 0 };
    const outbox = new AlertOutbox({
      isPosted: true,
      host: "h",
      attemptsMax: 1,
      queuedMax: 1,
      ...times,
    });
    outbox.handle({ kind: "raise", alert: message.alert, id: "1", time: "" }, 0);
    outbox.handle({ kind: "tick" }, 0);
    const bodies = outbox
      .drain()
      .flatMap((one) => (one.kind === "post" ? JSON.parse(one.body) : []));
    expect(bodies).toMatchObject([{ event: "later-kind", severity: severity ?? 3 }]);
  },
);

const NO_LINES = [
  "x",
  "",
  "s ",
  "s ../etc/passwd",
  "s a b",
  "bb",
  `s ${"a".repeat(200)}`,
  "a ",
  "a {",
  "a null",
  "w null",
  'w {"loop":"main","phase":"sleep","breadcrumb":1}',
  'w {"loop":"main","phase":"apply"}',
  'a {"kind":"toString","subject":"","msg":"","fields":{}}',
  'a {"kind":"crash-loop","subject":"","msg":1,"fields":{}}',
];

test.each(NO_LINES)("%j is parsed as unknown and does not affect the next line", (line) => {
  expect(take(`${line}\nr\n`)).toEqual([{ kind: "unknown" }, { kind: "ready" }]);
});

test("PipeReader does not throw on arbitrary bytes", async () => {
  const lines = new PipeReader();
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 2000 }), (bytes) => {
      for (const line of lines.take(bytes)) expect(line.kind).toBeTypeOf("string");
    }),
  );
});

function take(text: string) {
  return new PipeReader().take(new TextEncoder().encode(text));
}
