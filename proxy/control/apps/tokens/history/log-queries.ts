/** The queries with which members read each other's `TokenLog`, and the code that serves them. */
import { z } from "zod";
import { DeflatedTopic } from "../../../large-responses.ts";
import type { LogEntry, TokenLog } from "./token-log.ts";

export const logQuery = z.discriminatedUnion("kind", [
  /** The entries of the tokens with a name, newest first. */
  z.object({
    kind: z.literal("entries"),
    name: z.string(),
    sinceMs: z.number(),
    beforeMs: z.number(),
    limit: z.int().min(1),
  }),
  /** The last uses of the tokens in a range of keys, in their order. `after` is exclusive. */
  z.object({ kind: z.literal("uses"), after: z.string(), last: z.string() }),
  /** The entries of an actor's transactions. */
  z.object({ kind: z.literal("writes"), actorId: z.string(), versions: z.array(z.string()) }),
]);
export type LogQuery = z.infer<typeof logQuery>;

export interface LogPage {
  readonly entries: readonly LogEntry[];
  readonly hasMore: boolean;
}

const request = z.object({
  method: z.string(),
  path: z.string(),
  status: z.int().nullable(),
  client: z.string().nullable(),
  detail: z.string().optional(),
});
const entry = z.object({
  time: z.number(),
  key: z.string(),
  app: z.string().optional(),
  request: request.optional(),
  write: z.string().optional(),
  isAfterGap: z.boolean().optional(),
});

export const LOG_TOPIC = new DeflatedTopic<LogPage>({
  name: "token-log",
  schema: z.object({ entries: z.array(entry), hasMore: z.boolean() }),
  prefixes: [[0], [1]],
  partsMax: 24,
  jsonBytesMax: 1024 * 1024,
});

export function runQuery(log: TokenLog, query: LogQuery): LogPage {
  const all = selectEntries(log, query);
  const limit = Math.min(query.kind === "entries" ? query.limit : Infinity, PAGE_ENTRIES_MAX);
  return { entries: all.slice(0, limit), hasMore: all.length > limit };
}

/** Returns the parts of the longest beginning of a page that fits a response. */
export function splitPage(page: LogPage): Uint8Array[] {
  const parts = LOG_TOPIC.split(page);
  if (parts !== null) return parts;
  return splitPage({ entries: page.entries.slice(0, page.entries.length / 2), hasMore: true });
}

function selectEntries(log: TokenLog, query: LogQuery): LogEntry[] {
  switch (query.kind) {
    case "entries":
      return log.list(query.name, query.sinceMs, query.beforeMs);
    case "writes":
      return query.versions.flatMap((one) => log.findWrite(`${query.actorId}:${one}`) ?? []);
    case "uses":
      return Array.from(log.uses, ([key, { time }]) => ({ key, time }))
        .filter(({ key }) => key > query.after && key <= query.last)
        .toSorted((one, other) => (one.key < other.key ? -1 : 1));
  }
}

const PAGE_ENTRIES_MAX = 1_000;
