/**
 * Records what tokens have done on this host: their requests, the transactions that those have caused, and
 * their last use. None of it is replicated. The file has one JSON entry per line.
 *
 * When the log is full, the tokens with the most entries lose their oldest ones, so that one token cannot
 * displace the record of another. Reads and rejected requests are counted separately from changes.
 */
import { appendFile, readFile } from "node:fs/promises";
import { writeAtomically } from "#base/atomic-file.ts";
import { setNewest } from "#base/bounded-map.ts";
import { serialTask } from "#base/serial-task.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { keyOf, type TokenInfo } from "../../../token-info.ts";

export interface LoggedRequest {
  readonly method: string;
  readonly path: string;
  /** Null if the request was aborted before its response. */
  readonly status: number | null;
  readonly client: string | null;
  readonly detail?: string | undefined;
}

/** An entry with neither `request` nor `write` only stores the token's last use. */
export interface LogEntry {
  /** In Unix milliseconds. It has a fraction where that is needed to make it unique on this host. */
  readonly time: number;
  /** The token's name and creation time, from `keyOf`. */
  readonly key: string;
  readonly app?: string | undefined;
  readonly request?: LoggedRequest | undefined;
  /** A transaction, as `ACTOR:VERSION`. */
  readonly write?: string | undefined;
  /** Set if earlier entries of the token have been dropped. */
  isAfterGap?: boolean | undefined;
}

export class TokenLog {
  /** Appends the new entries to the file. Rejects with the disk's error, and the next call tries again. */
  readonly save = serialTask(() => this.#write());
  readonly #path: string;
  readonly #entriesMax: number;
  /** Oldest first. */
  #entries: LogEntry[] = [];
  #byWrite = new Map<string, LogEntry>();
  /** The last use and the last recorded read of each token, with the most recently used token last. */
  readonly #uses = new Map<string, { time: number; readTime: number }>();
  /** The number of entries that the file lacks, or null if it must be replaced. */
  #unsavedCount: number | null = 0;

  constructor(path: string, entriesMax = ENTRIES_MAX) {
    this.#path = path;
    this.#entriesMax = entriesMax;
  }

  /** Reads the file, which need not exist. Damaged lines are skipped. */
  async load(): Promise<void> {
    const text = await readFile(this.#path, "utf8").catch((error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT") return "";
      throw error;
    });
    // During an upgrade, two processes append to the file.
    const entries = text.split("\n").flatMap((line) => parseEntry(line) ?? []);
    for (const entry of entries.toSorted((one, other) => one.time - other.time)) {
      this.#touch(entry.key, entry.time);
      if (entry.request ?? entry.write) this.#push(entry);
    }
    if (this.#unsavedCount !== null) this.#unsavedCount = 0;
  }

  /** Records a use. Returns whether to add its request, which for reads is true once a minute. */
  use(token: TokenInfo, { isRead }: { readonly isRead: boolean }): boolean {
    const use = this.#touch(keyOf(token), Date.now());
    if (!isRead) return true;
    if (Math.abs(use.time - use.readTime) < READ_PERIOD_MS) return false;
    use.readTime = use.time;
    return true;
  }

  add(token: TokenInfo, event: Pick<LogEntry, "request" | "write">): void {
    const nowMs = Date.now();
    const lastMs = this.#entries.at(-1)?.time ?? 0;
    const time = Math.floor(lastMs) === nowMs ? lastMs + 1 / 1_024 : nowMs;
    const app = token.scope === "app" ? token.app : undefined;
    this.#push({ time, key: keyOf(token), app, ...event });
  }

  /** The time of each token's last use, by `keyOf`. */
  get uses(): ReadonlyMap<string, { readonly time: number }> {
    return this.#uses;
  }

  findWrite(write: string): LogEntry | undefined {
    return this.#byWrite.get(write);
  }

  /** Returns the entries of all tokens that have had this name, newest first. */
  list(name: string, sinceMs: number, beforeMs: number): LogEntry[] {
    const prefix = `${name} `;
    return this.#entries
      .filter(({ key, time }) => key.startsWith(prefix) && time >= sinceMs && time < beforeMs)
      .toSorted((one, other) => other.time - one.time);
  }

  #touch(key: string, time: number): { time: number; readTime: number } {
    const use = { time, readTime: this.#uses.get(key)?.readTime ?? 0 };
    setNewest(this.#uses, key, use, USES_MAX);
    return use;
  }

  #push(entry: LogEntry): void {
    this.#entries.push(entry);
    if (entry.write !== undefined) this.#byWrite.set(entry.write, entry);
    if (this.#unsavedCount !== null) this.#unsavedCount += 1;
    if (this.#entries.length > this.#entriesMax) this.#trim();
  }

  /** Frees a quarter of the log, so that the file is rarely replaced. */
  #trim(): void {
    const groups = [...Map.groupBy(this.#entries, groupOf).values()];
    const dropped = new Set<LogEntry>();
    let room = Math.floor(0.75 * this.#entriesMax);
    for (const [at, group] of groups.toSorted((a, b) => a.length - b.length).entries()) {
      const excess = Math.max(group.length - Math.floor(room / (groups.length - at)), 0);
      room -= group.length - excess;
      for (const entry of group.slice(0, excess)) dropped.add(entry);
      const oldest = group[excess];
      if (excess > 0 && oldest !== undefined && isChange(oldest)) oldest.isAfterGap = true;
    }
    this.#entries = this.#entries.filter((entry) => !dropped.has(entry));
    this.#byWrite = new Map(this.#byWrite.entries().filter(([, entry]) => !dropped.has(entry)));
    this.#unsavedCount = null;
  }

  async #write(): Promise<void> {
    const count = this.#unsavedCount;
    if (count === 0) return;
    this.#unsavedCount = 0;
    const options = { durable: false, mode: 0o600 };
    try {
      if (count !== null)
        return await appendFile(this.#path, linesOf(this.#entries.slice(-count)), options);
      const uses = Array.from(this.#uses, ([key, { time }]) => ({ key, time }));
      await writeAtomically(this.#path, linesOf([...uses, ...this.#entries]), options);
    } catch (error) {
      this.#unsavedCount = null;
      throw error;
    }
  }
}

function isChange({ request }: LogEntry): boolean {
  if (request === undefined) return true;
  const { method, status } = request;
  return method !== "GET" && (status === null || status < 400 || status >= 500);
}

function groupOf(entry: LogEntry): string {
  return `${isChange(entry)} ${entry.key}`;
}

/** The first newline terminates a line that a power failure has cut short. */
function linesOf(entries: readonly LogEntry[]): string {
  return `\n${entries.map((entry) => JSON.stringify(entry)).join("\n")}`;
}

function parseEntry(line: string): LogEntry | null {
  const entry = parseObject(line);
  const isValid = typeof entry?.["key"] === "string" && Number.isFinite(entry["time"]);
  return isValid ? (entry as unknown as LogEntry) : null;
}

const ENTRIES_MAX = 20_000;
/** Covers a full set of host tokens and cluster tokens. */
const USES_MAX = 32_768;
const READ_PERIOD_MS = 60_000;
