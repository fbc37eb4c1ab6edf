/**
 * The removals that a host enforces, stored as one file each in `removals/` of its state directory.
 *
 * Files never change, so commands, both replicas of an edge and the processes of an upgrade share the
 * directory without a lock. Every thread that enforces removals has its own instance, which polls the
 * directory. Signatures are verified before a removal is added, and not when its file is read: a
 * removal stays in effect after its CA has been rotated out.
 *
 * A damaged file is listed as a problem until its removal has been saved again, from memory or from a peer.
 */
import { randomUUID } from "node:crypto";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { mkdir, readdir, readFile, rm, stat } from "node:fs/promises";
import { basename, join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { firstItems, listCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { LruCache } from "#base/lru-cache.ts";
import { serialQueue, serialTask } from "#base/serial-task.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import { ThreadBus, eventTopic } from "../threads/thread-bus.ts";
import { parseRemoval, removalIdOf, statementIdOf, type Removal } from "./removal.ts";

/** A removal, in JSON, has been added to the store that uses this directory. */
export const REMOVAL_ADDED = eventTopic<{ directory: string; text: string }>("removal");

/** The content of a file, the error of reading it, or null if it has been deleted. */
type FileText = string | Error | null;

export class RemovalStore {
  readonly #directory: string;
  readonly #log: Logger | null;
  readonly #removals = new Map<string, Removal>();
  /** IDs of the removals that had an intact file when the directory was last read. */
  #saved = new Set<string>();
  #modifiedMs: number | null = null;
  /** The pins of the keys in `#removals`, or null if they must be listed again. */
  #keys: ReadonlySet<string> | null = null;
  readonly #formerKeys = new LruCache<string, true>(FORMER_KEYS_MAX);
  /** The paths that cannot be read, each with whether its content is damaged. */
  readonly #unreadable = new Map<string, boolean>();
  /** The IDs that the current round of `checkFiles` has not reached yet. */
  #unchecked: string[] = [];
  readonly #enqueue = serialQueue();
  #watch: { bus: ThreadBus; timer: PeriodicTask; onChange: () => void } | null = null;
  #pendingChange: NodeJS.Immediate | undefined;

  /** Reads the directory, which need not exist. Unreadable files are skipped, and reported to `log`. */
  constructor(stateFolder: string, log: Logger | null = null) {
    this.#directory = join(stateFolder, "removals");
    this.#log = log;
    this.refresh();
  }

  get all(): Removal[] {
    return [...this.#removals.values()];
  }

  /** The pins of all removed keys. */
  get keys(): ReadonlySet<string> {
    return (this.#keys ??= new Set(this.all.flatMap(({ keys }) => keys)));
  }

  /** Whether a removal may be missing, because its file cannot be read. */
  get hasDamage(): boolean {
    return this.#unreadable.size > 0;
  }

  /**
   * Returns whether a key is removed, or was removed at any time since this store was created. The certificate
   * of a replaced host can outlast its removal.
   */
  wasRemoved(pin: string): boolean {
    return this.keys.has(pin) || this.#formerKeys.get(pin) === true;
  }

  /**
   * Calls `onChange` after changes, until `close`. It does not keep the thread alive. While `isIdle` returns
   * true, it checks less often for the files of other processes.
   */
  watch(
    config: ConstructorParameters<typeof ThreadBus>[0],
    onChange: () => void,
    isIdle = (): boolean => false,
  ): void {
    const bus = new ThreadBus(config);
    const poll = serialTask(() => this.#poll());
    // Through the bus, a removal takes effect on all threads even if the disk is full.
    bus.subscribe(REMOVAL_ADDED, ({ directory, text }) => {
      const removal = directory === this.#directory ? parseRemoval(text) : null;
      if (removal !== null) this.#insert(removal);
    });
    let periods = 0;
    const timer = repeat(POLL_MS, () => {
      if (++periods % IDLE_POLL_PERIODS === 0 || !isIdle()) void poll();
    });
    this.#watch = { bus, onChange, timer };
  }

  close(): void {
    this.#watch?.timer.stop();
    clearImmediate(this.#pendingChange);
    this.#watch?.bus.close();
    this.#watch = null;
  }

  /** Adds a removal that the caller has authenticated. Returns whether it is new. Call `save` next. */
  add(removal: Removal): boolean {
    if (!this.#insert(removal)) return false;
    const text = JSON.stringify(removal);
    this.#watch?.bus.publish(REMOVAL_ADDED, { directory: this.#directory, text });
    return true;
  }

  /** Durably writes every unexpired removal that has no intact file. Rejects with the disk's error. */
  save(): Promise<void> {
    return this.#enqueue(() => this.#writeMissing());
  }

  /**
   * Reads the next few saved files again. Damage does not change the directory's time, so it would otherwise be
   * found only after a restart, when the removal is no longer in memory. Call `save` next.
   */
  async checkFiles(): Promise<void> {
    if (this.#unchecked.length === 0) this.#unchecked = [...this.#saved];
    for (const id of this.#unchecked.splice(-FILES_PER_CHECK)) {
      const text = await this.#readText(id);
      if (this.#saved.has(id) && !this.#read(id, text)) this.#saved.delete(id);
    }
  }

  /** Deletes the files of a name's removals, or of those that match. They must have expired. */
  async forget(name: string, matches: (removal: Removal) => boolean = () => true): Promise<void> {
    for (const [id, removal] of this.#removals) {
      if (removal.name === name && matches(removal)) await rm(this.#fileOf(id), { force: true });
    }
    this.refresh();
  }

  /** Reads new files, and drops the expired removals whose file has been deleted. */
  refresh(): void {
    try {
      const modifiedMs = statSync(this.#directory, { throwIfNoEntry: false })?.mtimeMs ?? 0;
      if (modifiedMs === this.#modifiedMs) return;
      const files = modifiedMs === 0 ? [] : readdirSync(this.#directory);
      this.#apply(modifiedMs, idsOf(files), (id) => this.#readTextSync(id));
    } catch (error) {
      this.#report(this.#directory, errorText(error));
    }
  }

  /** Like `refresh`, but does not block the thread, which may be serving requests. */
  async #poll(): Promise<void> {
    try {
      const modifiedMs = await modifiedMsOf(this.#directory);
      if (modifiedMs === this.#modifiedMs) return;
      const ids = idsOf(modifiedMs === 0 ? [] : await readdir(this.#directory));
      const texts = new Map<string, FileText>();
      for (const id of ids.filter((one) => !this.#saved.has(one))) {
        texts.set(id, await this.#readText(id));
      }
      this.#apply(modifiedMs, ids, (id) => texts.get(id) ?? null);
    } catch (error) {
      this.#report(this.#directory, errorText(error));
    }
  }

  #apply(modifiedMs: number, ids: readonly string[], read: (id: string) => FileText): void {
    // File times are coarse, so a second change could leave a recent time as it is.
    this.#modifiedMs = Math.abs(Date.now() - modifiedMs) < 2 * POLL_MS ? null : modifiedMs;
    this.#saved = new Set(ids.filter((id) => this.#saved.has(id) || this.#read(id, read(id))));
    const unsaved = new Set(ids.flatMap((id) => (this.#saved.has(id) ? [] : this.#fileOf(id))));
    for (const path of this.#unreadable.keys()) if (!unsaved.has(path)) this.#resolve(path);
    for (const [id, { expiresAtMs, keys }] of this.#removals) {
      if (this.#saved.has(id) || expiresAtMs > Date.now()) continue;
      for (const key of keys) this.#formerKeys.set(key, true);
      this.#removals.delete(id);
      this.#changed();
    }
  }

  #readText(id: string): Promise<FileText> {
    return readFile(this.#fileOf(id), "utf8").catch(unlessDeleted);
  }

  #readTextSync(id: string): FileText {
    try {
      return readFileSync(this.#fileOf(id), "utf8");
    } catch (error) {
      return unlessDeleted(error as NodeJS.ErrnoException);
    }
  }

  /** Adds the removal in a file. Returns false if the file is not intact. */
  #read(id: string, text: FileText): boolean {
    if (typeof text !== "string") {
      // The cause may be temporary, such as a lack of file descriptors.
      this.#modifiedMs = null;
      if (text !== null) this.#report(this.#fileOf(id), errorText(text));
      return false;
    }
    const removal = parseRemoval(text);
    const isIntact = removal !== null && removalIdOf(removal) === id;
    if (isIntact) this.#insert(removal);
    else this.#report(this.#fileOf(id), "it is damaged, or from a later version", true);
    return isIntact;
  }

  #insert(removal: Removal): boolean {
    const id = removalIdOf(removal);
    if (this.#removals.has(id)) return false;
    this.#removals.set(id, removal);
    this.#changed();
    return true;
  }

  /** Notifies the watcher once per event-loop iteration, however many removals have arrived. */
  #changed(): void {
    this.#keys = null;
    if (this.#watch === null) return;
    this.#pendingChange ??= setImmediate(() => {
      this.#pendingChange = undefined;
      this.#watch?.onChange();
    });
  }

  async #writeMissing(): Promise<void> {
    for (const [id, removal] of this.#removals) {
      const file = this.#fileOf(id);
      const isNeeded = removal.expiresAtMs > Date.now() || this.#unreadable.has(file);
      if (this.#saved.has(id) || !isNeeded) continue;
      await mkdir(this.#directory, { recursive: true, mode: 0o700 });
      const options = { durable: true, mode: 0o600, temporaryPath: `${file}.${randomUUID()}.tmp` };
      await writeAtomically(file, JSON.stringify(removal), options);
      this.#saved.add(id);
      this.#resolve(file);
    }
    await this.#deleteReplaced();
  }

  /** Deletes the damaged files whose statement has been saved again with the signatures of other CAs. */
  async #deleteReplaced(): Promise<void> {
    if (!this.hasDamage) return;
    const saved = [...this.#removals].filter(([id]) => this.#saved.has(id));
    const statements = new Set(saved.map(([, removal]) => statementIdOf(removal)));
    for (const [path, isDamaged] of this.#unreadable) {
      const [statement = ""] = basename(path).split("-");
      if (!isDamaged || !statements.has(statement)) continue;
      // Another thread may have repaired the file since it was read.
      const id = basename(path, ".json");
      if (!this.#read(id, await this.#readText(id))) await rm(path, { force: true });
      this.#resolve(path);
    }
  }

  #report(path: string, reason: string, isDamaged = false): void {
    const isNew = !this.#unreadable.has(path);
    this.#unreadable.set(path, isDamaged);
    if (!isNew) return;
    this.#log?.error("removal-unreadable", `cannot read ${path}: ${reason}; ${EFFECT}`, { path });
    this.#listProblem();
  }

  #resolve(path: string): void {
    if (this.#unreadable.delete(path)) this.#listProblem();
  }

  #listProblem(): void {
    if (this.#log === null) return;
    const count = this.#unreadable.size;
    const text = `cannot read ${firstItems([...this.#unreadable.keys()])}; ${EFFECT}`;
    listCondition(this.#log, "removal-unreadable", count === 0 ? null : text, { count });
  }

  #fileOf(id: string): string {
    return join(this.#directory, `${id}.json`);
  }
}

/** Adds removals that come from a signer to the state directory of a host that may be running. */
export async function storeRemovals(
  stateFolder: string,
  removals: readonly Removal[],
): Promise<void> {
  if (removals.length === 0) return;
  const store = new RemovalStore(stateFolder);
  for (const removal of removals) store.add(removal);
  await store.save();
}

/** Interval between checks of the directory, each of which costs one `stat`. */
/** Returns 0 for a missing directory. The stores of one thread poll together, and share this call. */
function modifiedMsOf(directory: string): Promise<number> {
  return pendingStats.getOrInsertComputed(directory, () =>
    stat(directory, { throwIfNoEntry: false })
      .then((stats) => stats?.mtimeMs ?? 0)
      .finally(() => pendingStats.delete(directory)),
  );
}

const pendingStats = new Map<string, Promise<number>>();
const IDLE_POLL_PERIODS = 10;
const POLL_MS = 1_000;
/** Bounds the work of one `checkFiles`, because a large fleet can have thousands of removals. */
const FILES_PER_CHECK = 64;
/** Each replaced host adds at most two keys. */
const FORMER_KEYS_MAX = 65_536;
const EFFECT = "a removed host may be admitted until a peer sends its removal again";

function unlessDeleted(error: NodeJS.ErrnoException): Error | null {
  return error.code === "ENOENT" ? null : error;
}

function idsOf(files: readonly string[]): string[] {
  return files.flatMap((file) => (file.endsWith(".json") ? file.slice(0, -".json".length) : []));
}
