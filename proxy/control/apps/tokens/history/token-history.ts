/**
 * Records the use of tokens on this host, and combines the records of all members.
 *
 * A replicated change does not name its token, because that would add a row to every write. The host that
 * writes a change logs its token instead, and an edge queries that host when its history is read.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { LruCache } from "#base/lru-cache.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { Repeats } from "#base/repeats.ts";
import { clientAddressOf } from "#replica/api/server/api-request.ts";
import type { ApiMessage, ApiResponse } from "#replica/api/server/http-exchange.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import type { Frame } from "../../../large-responses.ts";
import { RequestChannel } from "../../../request-channel.ts";
import { jsonCodec } from "../../../request-topic.ts";
import { keyOf, nameOfKey, type TokenInfo } from "../../../token-info.ts";
import type { Member } from "../../../member-api.ts";
import {
  LOG_TOPIC,
  logQuery,
  type LogPage,
  type LogQuery,
  runQuery,
  splitPage,
} from "./log-queries.ts";
import { type LogEntry, TokenLog } from "./token-log.ts";

interface TokenHistoryOptions {
  readonly node: string;
  readonly direct: DirectMessages;
  /** Returns the other members, including those that are down. */
  readonly listOthers: () => Promise<readonly Pick<Member, "name" | "actorId" | "isUp">[]>;
  readonly actorId: ActorId;
  readonly path: string;
  readonly log: Logger;
}

interface EntryPage {
  /** Newest first. */
  readonly entries: readonly (LogEntry & { readonly host: string })[];
  /** The value of `beforeMs` for the next page, or null. */
  readonly next: number | null;
  /** The members whose entries are missing. */
  readonly unreachable: readonly string[];
}

export class TokenHistory {
  readonly #options: TokenHistoryOptions;
  readonly #log: TokenLog;
  readonly #channel: RequestChannel<Frame, Frame>;
  readonly #saver: PeriodicTask;
  readonly #failures = new Repeats();
  readonly #details = new WeakMap<ApiMessage, string>();
  readonly #forwarded = new WeakSet<ApiMessage>();
  /** The results for other hosts' transactions, which never change. Null if no token wrote it. */
  readonly #writers = new LruCache<string, LogEntry | null>(CACHED_WRITES_MAX);
  /** When each member last failed to name tokens. Older releases never respond, and must not delay every read. */
  readonly #failedAtMs = new LruCache<ActorId, number>(CACHED_WRITES_MAX);

  private constructor(options: TokenHistoryOptions) {
    this.#options = options;
    this.#log = new TokenLog(options.path);
    this.#channel = new RequestChannel(LOG_TOPIC, {
      direct: options.direct,
      serve: ({ id, body }) => {
        const query = QUERY_CODEC.decode(body);
        const parts = query === undefined ? [] : splitPage(runQuery(this.#log, query));
        return parts.map((part) => ({ id, body: part }));
      },
    });
    this.#saver = every(SAVE_MS, this.#log.save, (error) => this.#logFailure(error));
  }

  static async open(options: TokenHistoryOptions): Promise<TokenHistory> {
    const history = new TokenHistory(options);
    await history.#log.load().catch((error: unknown) => history.#logFailure(error));
    return history;
  }

  async stop(): Promise<void> {
    this.#saver.stop();
    this.#channel.close();
    await this.#log.save().catch((error: unknown) => this.#logFailure(error));
  }

  /** Records an authenticated request when its response closes. */
  recordRequest(token: TokenInfo, response: ApiResponse): void {
    const { req: message } = response;
    const { method = "", url = "" } = message;
    const isRead = method === "GET" || token.scope === "read" || token.scope === "metrics";
    if (!this.#log.use(token, { isRead })) return;
    const client = clientAddressOf(message);
    // A query can contain secrets, such as the headers of a request to explain.
    const path = (url.split("?", 1)[0] ?? "").slice(0, PATH_LENGTH_MAX);
    response.once("close", () => {
      const status = response.headersSent ? (response.statusCode ?? null) : null;
      const detail = this.#details.get(message);
      if (detail === undefined && this.#forwarded.has(message)) return;
      this.#log.add(token, { request: { method, path, status, client, detail } });
    });
  }

  /** Omits a request unless it gets a detail, because the member that the client has called records it. */
  markForwarded(message: ApiMessage): void {
    this.#forwarded.add(message);
  }

  /** Adds a fact that a request's path does not show. */
  describeRequest(message: ApiMessage, detail: string): void {
    this.#details.set(message, detail);
  }

  /** Records that a token has caused one of this host's transactions. */
  recordWrite(token: TokenInfo, version: number): void {
    this.#log.add(token, { write: `${this.#options.actorId}:${version}` });
  }

  /** Adds the token to each change whose writer responds. With `ownApp`, it names only that app's tokens. */
  async nameTokens<Change extends { readonly write: string }>(
    changes: readonly Change[],
    ownApp: string | null,
  ): Promise<(Change & { token?: string })[]> {
    const find = (write: string) => this.#log.findWrite(write) ?? this.#writers.get(write);
    const unknown = new Set(
      changes.map(({ write }) => write).filter((one) => find(one) === undefined),
    );
    const byActor = Map.groupBy(unknown, (write) => write.split(":")[0] ?? "");
    await Promise.all(Array.from(byActor, ([actor, writes]) => this.#fetchWrites(actor, writes)));
    return changes.map((change) => {
      const entry = find(change.write);
      const isVisible = entry && (ownApp === null || entry.app === ownApp);
      return isVisible ? { ...change, token: nameOfKey(entry.key) } : change;
    });
  }

  /** Returns the last use of each token by `keyOf`. Other members are queried only for cluster tokens. */
  async readUses(tokens: readonly TokenInfo[]) {
    const times = new Map(tokens.map(keyOf).map((key) => [key, this.#log.uses.get(key)?.time]));
    const shared = new Set(tokens.filter(({ cluster }) => cluster).map(keyOf));
    const keys = [...shared].toSorted();
    const last = keys.at(-1);
    const read = async ({ actorId }: Pick<Member, "actorId">): Promise<boolean> => {
      for (let after = nameOfKey(keys[0] ?? ""); ;) {
        const page = await this.#fetch(actorId, { kind: "uses", after, last: last ?? "" });
        if (page === undefined) return false;
        for (const { key, time } of page.entries)
          if (shared.has(key)) times.set(key, Math.max(time, times.get(key) ?? 0));
        const next = page.entries.at(-1)?.key ?? "";
        if (!page.hasMore || next <= after) return true;
        after = next;
      }
    };
    return { times, unreachable: last === undefined ? [] : await this.#readFromAll(read) };
  }

  /** Returns a page of all members' entries for the tokens with a name. */
  async readEntries(query: Extract<LogQuery, { kind: "entries" }>): Promise<EntryPage> {
    const pages = new Map([[this.#options.node, runQuery(this.#log, query)]]);
    const unreachable = await this.#readFromAll(async ({ name, actorId }) => {
      const page = await this.#fetch(actorId, query);
      if (page !== undefined) pages.set(name, page);
      return page !== undefined;
    });
    const all = [...pages]
      .flatMap(([host, page]) => page.entries.map((entry) => ({ ...entry, host })))
      .toSorted((one, other) => other.time - one.time);
    // The page ends where the first member's page does, because that member's next entries are unknown.
    const ends = [...pages.values()].flatMap((one) => (one.hasMore ? one.entries.slice(-1) : []));
    if (all.length > query.limit) ends.push(...all.slice(query.limit - 1, query.limit));
    const next = ends.length === 0 ? null : Math.max(...ends.map(({ time }) => time));
    return { entries: all.filter(({ time }) => time >= (next ?? 0)), next, unreachable };
  }

  /** Returns the names of the members that are down, or for which `read` returns false. */
  async #readFromAll(
    read: (member: Pick<Member, "name" | "actorId">) => Promise<boolean>,
  ): Promise<string[]> {
    const members = await this.#options.listOthers();
    const results = await Promise.all(members.map(async (one) => one.isUp && (await read(one))));
    return members.filter((_, at) => !results[at]).map(({ name }) => name);
  }

  async #fetchWrites(actorId: ActorId, writes: string[]): Promise<void> {
    if (performance.now() - (this.#failedAtMs.get(actorId) ?? -Infinity) < RETRY_MS) return;
    if (!this.#options.direct.members().includes(actorId)) return;
    while (writes.length > 0) {
      const some = writes.splice(0, VERSIONS_MAX);
      const versions = some.map((write) => write.slice(actorId.length + 1));
      const page = await this.#fetch(actorId, { kind: "writes", actorId, versions }, [250, 750]);
      if (page === undefined) return void this.#failedAtMs.set(actorId, performance.now());
      for (const write of some)
        this.#writers.set(write, page.entries.find((one) => one.write === write) ?? null);
    }
  }

  #fetch(
    member: ActorId,
    query: LogQuery,
    pausesMs = [500, 1_000, 1_500],
  ): Promise<LogPage | undefined> {
    return LOG_TOPIC.fetch(this.#channel, [member], { body: QUERY_CODEC.encode(query), pausesMs });
  }

  #logFailure(error: unknown): void {
    const times = this.#failures.count(performance.now());
    const text = `cannot use ${this.#options.path}, so a restart will lose the history of tokens: ${errorText(error)}`;
    if (times > 0) this.#options.log.warn?.("token-history-not-saved", text, { times });
  }
}

const QUERY_CODEC = jsonCodec(logQuery);
const SAVE_MS = 1_000;
const RETRY_MS = 10_000;
const CACHED_WRITES_MAX = 5_000;
/** More versions might not fit a direct message. */
const VERSIONS_MAX = 50;
const PATH_LENGTH_MAX = 320;
