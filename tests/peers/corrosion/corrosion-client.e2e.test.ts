/**
 * Sends a running replica the exact bytes that Corrosion's client library and CLI send: HTTP/2 with
 * prior knowledge to the API, and serde messages to the admin socket. Responses are checked as
 * strictly as Corrosion's Rust types would parse them.
 */
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { HpackDecoder } from "#proxy/http2/core/hpack/decoder.ts";
import { FieldBlock } from "#proxy/http2/core/hpack/field-block.ts";
import { AdminFrames, encodeMessage } from "#replica/admin/admin-messages.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";

let cluster: Cluster;
let host: TestHost;

beforeAll(async () => {
  cluster = await Cluster.create([{ name: "host", kind: "worker" }]);
  host = cluster.host("host");
  const gossip = { addr: host.gossip, plaintext: true };
  // The captured requests have no token.
  const api = { addr: host.apiAddress, authz: { required: false } };
  writeFileSync(host.configFile, host.corrosionConfig({ gossip, api }));
  await cluster.start("host");
});

afterAll(async () => {
  await cluster.close();
});

const CAPTURES = new Map(
  readVectors().map(({ title, hex }) => [title, Buffer.from(hex, "hex")] as const),
);

// The order matters: rows are written first, then queried, then subscribed to.
test.each([
  [
    "a transaction",
    200,
    /^{"results":\[{"rows_affected":1,"time":[^}]+}],"time":\S+,"version":1,"a/,
  ],
  [
    "another, with a time limit",
    200,
    /"rows_affected":1,.*"version":2,"actor_id":"[0-9a-f]{32}"}$/,
  ],
  ["a query", 200, /^{"columns":\["id","v"]}\n{"row":\[1,\[1,"first"]]}\n{"eoq":{"time":\S+}}\n$/],
  ["a query that is wrong", 400, /^{"error":"no such column: nope"}$/],
])('the client library\'s request "%s" gets status %i', async (title, status, text) => {
  const answer = await replay(title);
  expect(answer.status).toBe(status);
  expect(await answer.read(text)).toMatch(text);
  await answer.ended;
});

test("the client library's subscriptions have an ID and stream changes", async () => {
  const rows = await replay("a subscription");
  const updates = await replay("updates of a table");
  for (const { status, headers } of [rows, updates]) {
    expect(status).toBe(200);
    expect(headers.get("corro-query-id")).toMatch(/^[0-9a-f-]{36}$/);
  }
  expect(rows.headers.get("corro-query-hash")).toMatch(/^[0-9a-f]+$/);
  expect(await rows.read(/"eoq"/)).toBe(
    '{"columns":["id","v"]}\n{"row":[1,[1,"first"]]}\n{"row":[2,[2,"second"]]}\n' +
      '{"eoq":{"time":0.0,"change_id":0}}\n',
  );
  await host.api("POST", "/v1/transactions", ["DELETE FROM t WHERE id = 2"]);
  expect(await rows.read(/"change"/)).toContain('{"change":["delete",2,[2,"second"],1]}\n');
  expect(await updates.read(/\n/)).toBe('{"notify":["delete",[2]]}\n');
  rows.leave();
  updates.leave();
});

const ACTOR = "00000000-0000-4000-8000-000000000000";
const PLACE = { actor_id: ACTOR, version: 1 };
const DONE = "Success";

test.each([
  ["cluster members", { Cluster: "Members" }, DONE],
  ["cluster membership-states", { Cluster: "MembershipStates" }, DONE],
  ["cluster rejoin", { Cluster: "Rejoin" }, DONE],
  ["cluster set-id", { Cluster: { SetId: 0 } }, DONE],
  ["sync generate", { Sync: "Generate" }, DONE],
  ["sync reconcile-gaps", { Sync: "ReconcileGaps" }, DONE],
  ["sync check-bookie-consistency", { Sync: "CheckBookieConsistency" }, DONE],
  [
    "sync process-buffered-changes",
    { Sync: { ProcessBufferedChanges: { ...PLACE, chunk_size: 1000 } } },
    "nothing is buffered for version 1",
  ],
  ["actor version", { Actor: { Version: PLACE } }, `unknown actor id: ${ACTOR}`],
  ["subs list", { Subs: "List" }, DONE],
  ["subs info", { Subs: { Info: { hash: "none", id: null } } }, "unknown subscription hash or id"],
  ["log set", { Log: { Set: { filter: "info" } } }, DONE],
  ["log reset", { Log: "Reset" }, DONE],
  ["reload", "Reload", DONE],
  ["reload-dicts", "ReloadDicts", DONE],
  [
    "plumtree stats",
    { Plumtree: "Stats" },
    "this replica uses the gossip broadcast method, not plumtree",
  ],
])(
  "the response to the admin command %s matches the types of Corrosion's CLI",
  async (_command, message, end) => {
    expect(await sendAdminCommand(message)).toBe(end);
  },
);

/** The streaming response to a captured request. */
interface Replayed {
  readonly status: number;
  readonly headers: ReadonlyMap<string, string>;
  /** Waits until the body received so far matches `text`, and returns it. */
  read(text: RegExp): Promise<string>;
  /** Resolves when the stream has ended normally. */
  readonly ended: Promise<unknown>;
  leave(): void;
}

/** Sends a captured request on a new connection. Resolves when the response headers arrive. */
async function replay(title: string): Promise<Replayed> {
  const socket = connect(host.ports.api, host.ip);
  socket.write(CAPTURES.get(title) ?? "");
  const ended = Promise.withResolvers<null>();
  const head = Promise.withResolvers<ReadonlyMap<string, string>>();
  let body = "";
  let bytes = Buffer.alloc(0);
  socket.on("data", (part: Buffer) => {
    bytes = Buffer.concat([bytes, part]);
    for (let end = frameEnd(bytes); bytes.length >= end; end = frameEnd(bytes)) {
      const [type, flags] = [bytes[3], bytes[4] ?? 0];
      const payload = bytes.subarray(FRAME_HEAD_BYTES, end);
      bytes = bytes.subarray(end);
      if (type === SETTINGS && flags === 0) socket.write(SETTINGS_ACK);
      if (type === HEADERS) head.resolve(fieldsOf(payload));
      if (type === DATA) body += payload.toString();
      if (type !== SETTINGS && (flags & END_STREAM) !== 0) ended.resolve(null);
      if (type === RST_STREAM || type === GOAWAY) head.reject(new Error(`frame ${type}`));
      socket.emit("frame");
    }
  });
  const headers = await head.promise;
  return {
    status: Number(headers.get(":status")),
    headers,
    read: async (text) => {
      while (!text.test(body)) await once(socket, "frame");
      return body;
    },
    ended: ended.promise.then(() => socket.destroy()),
    leave: () => socket.destroy(),
  };
}

function frameEnd(bytes: Buffer): number {
  return bytes.length < FRAME_HEAD_BYTES ? Infinity : FRAME_HEAD_BYTES + bytes.readUIntBE(0, 3);
}

function fieldsOf(block: Buffer): ReadonlyMap<string, string> {
  const fields = new FieldBlock({ bytesMax: 10_000, linesMax: 100 });
  expect(new HpackDecoder().decode(block, 0, block.length, fields)).toBe(true);
  const lines = Buffer.from(fields.bytes.subarray(0, fields.end)).toString().trim().split("\r\n");
  return new Map(
    lines.map((line) => {
      const at = line.indexOf(": ");
      return [line.slice(0, at), line.slice(at + 2)];
    }),
  );
}

/** Sends an admin command. Returns `Success` or the error message. */
async function sendAdminCommand(message: unknown): Promise<string> {
  const socket = connect(join(host.folder, "admin.sock"));
  socket.write(encodeMessage(message));
  const frames = new AdminFrames(1_000_000);
  try {
    for await (const part of socket) {
      frames.push(part as Buffer);
      for (let next = frames.next(); next.ok && next.value !== null; next = frames.next()) {
        const end = endOf(JSON.parse(Buffer.from(next.value).toString()));
        if (end !== null) return end;
      }
    }
    throw new Error("the connection closed before the response was complete");
  } finally {
    socket.destroy();
  }
}

/**
 * Checks a message against the `Response` enum of `corro-admin`. Returns the final result, or null
 * if more messages follow.
 */
function endOf(answer: unknown): string | null {
  if (answer === "Success") return answer;
  const [[kind, value] = ["", null], ...others] = Object.entries(answer as object);
  expect(others).toEqual([]);
  if (kind === "Json") return null;
  if (kind === "Error") {
    expect(value).toEqual({ msg: expect.any(String) });
    return (value as { msg: string }).msg;
  }
  expect([kind, value]).toEqual([
    "Log",
    {
      level: expect.stringMatching(/^(?:trace|debug|info|warn|error)$/),
      msg: expect.any(String),
      ts: expect.toSatisfy(isOffsetDateTime),
    },
  ]);
  return null;
}

/**
 * Checks for a serialized `OffsetDateTime`: year, day of the year, hour, minute, second and
 * nanosecond, then the UTC offset in hours, minutes and seconds.
 */
function isOffsetDateTime(parts: unknown): boolean {
  const limits = [9_999, 366, 23, 59, 59, 999_999_999, 25, 59, 59];
  return (
    Array.isArray(parts) &&
    parts.length === limits.length &&
    parts.every((part, at) => Number.isInteger(part) && part >= 0 && part <= (limits[at] ?? 0)) &&
    parts[1] > 0
  );
}

function readVectors(): { readonly title: string; readonly hex: string }[] {
  const path = new URL("../../vectors/corrosion-client.json", import.meta.url);
  return JSON.parse(readFileSync(path, "utf8")) as { title: string; hex: string }[];
}

const FRAME_HEAD_BYTES = 9;
const [DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY] = [0, 1, 3, 4, 7];
const END_STREAM = 1;
/** An empty SETTINGS frame with ACK. */
const SETTINGS_ACK = Buffer.from("000000040100000000", "hex");
