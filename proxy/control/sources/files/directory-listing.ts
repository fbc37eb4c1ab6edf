/**
 * Keeps the listing of a directory tree up to date, at a cost that follows its changes.
 *
 * The kernel's notifications name the changed files. They miss changes on a network file system, and those that
 * arrive through a symbolic link, a hard link or a mount, so such paths are polled. An occasional complete listing
 * finds whatever remains.
 */
import { lstatSync, realpathSync, type Stats, statfsSync, statSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { fingerprintOf } from "./directory-fingerprint.ts";
import { fingerprintFiles, listDocumentFiles } from "./document-directory.ts";
import { formatOf } from "./file-extensions.ts";
import { PathWatcher, type WatchedPath } from "./path-watcher.ts";

/** `notified` reads the files that notifications have named, and `polled` also those that they can miss. */
export type ListingDepth = "notified" | "polled" | "complete";

export class DirectoryListing {
  /** The fingerprint of each document file, by its relative path. */
  files = new Map<string, string>();
  /** The files that have another extension. */
  skipped = new Set<string>();
  readonly #root: string;
  #watcher: PathWatcher | null = null;
  /** The relative paths that notifications have named. Null if only a complete listing can be trusted. */
  #notified: Set<string> | null = null;
  /** Whether notifications cover every directory. */
  #isWatched = false;
  /** Whether the path of the root has a symbolic link, which a deploy may replace. */
  #isRootLinked = false;
  /** The device of each directory, by its relative path. */
  #devices = new Map<string, number>();
  /** The state of each path that can change without a notification. */
  #polled = new Map<string, string>();
  #dependencies: readonly string[] = [];
  #dependencyState = "";
  #notifications = 0;
  /** The Unix time of the latest change to any file or directory, as of the last complete listing. */
  #changedAtMs = 0;

  constructor(root: string) {
    this.#root = resolve(root);
  }

  /** The paths whose notifications a thread without this listing can rely on. */
  get watchedPaths(): WatchedPath[] {
    return this.#isWatched ? (this.#watcher?.paths ?? []) : [];
  }

  /** True if files can change without a notification, other than through a change of the root itself. */
  get needsPolling(): boolean {
    return (
      !this.#isWatched || this.#isRootLinked || this.#polled.size + this.#dependencies.length > 1
    );
  }

  /** The time since the last change that the complete listing has seen, or 0 if another host's clock may have dated it. */
  get quietMs(): number {
    return this.#isWatched ? Math.max(Date.now() - this.#changedAtMs, 0) : 0;
  }

  /** Calls `onChange` when a call of `update` has something to find. Without this call, each update is complete. */
  watch(onChange: () => void): void {
    this.#watcher = new PathWatcher((path, entry) => {
      this.#notifications += 1;
      if (entry === null || this.#notifications > NOTIFICATIONS_MAX) this.#notified = null;
      else this.#notified?.add(join(relative(this.#root, path), entry));
      onChange();
    });
  }

  close(): void {
    this.#watcher?.close();
  }

  /** Sets further files whose changes `update` reports. */
  setDependencies(paths: readonly string[]): void {
    this.#dependencies = paths;
  }

  /** Returns whether anything has changed. Throws like `listDocumentFiles`. */
  update(depth: ListingDepth): boolean {
    const notified = this.#notified;
    const dependencyState = this.#dependencyState;
    this.#notified = null;
    this.#notifications = 0;
    this.#dependencyState = fingerprintFiles(this.#dependencies);
    const isPartial =
      notified !== null && (depth === "notified" || (depth === "polled" && this.#isPolledSame()));
    const results = isPartial ? [...notified].map((name) => this.#updateEntry(name)) : [null];
    const isChanged = results.includes(null) && this.#listAll();
    this.#notified = new Set();
    return isChanged || results.includes(true) || dependencyState !== this.#dependencyState;
  }

  #isPolledSame(): boolean {
    const isSame = ([path, state]: [string, string]): boolean =>
      stateOf(statSync(path, { throwIfNoEntry: false })) === state;
    return this.#isWatched && this.#polled.entries().every(isSame);
  }

  /** Returns whether an ordinary file has changed, or null for any other entry, which needs a complete listing. */
  #updateEntry(name: string): boolean | null {
    const path = join(this.#root, name);
    if (this.#devices.has(name) || this.#polled.has(path)) return null;
    let stats: Stats | undefined;
    try {
      stats = lstatSync(path, { throwIfNoEntry: false });
    } catch {
      // The complete listing reports the error.
      return null;
    }
    if (stats === undefined) return this.files.delete(name) || this.skipped.delete(name);
    if (!stats.isFile() || this.#isShared(name, stats)) return null;
    if (formatOf(name) === null) return this.skipped.size < this.skipped.add(name).size;
    const before = this.files.get(name);
    this.files.set(name, fingerprintOf(stats));
    return before !== this.files.get(name);
  }

  #listAll(): boolean {
    const skipped = new Set<string>();
    const watched = new Set<string>();
    const isLocalByDevice = new Map<number, boolean>();
    let isWatched = true;
    this.#isWatched = false;
    this.#devices = new Map();
    this.#polled = new Map();
    const visit = (name: string, stats: Stats | undefined, isLink: boolean): void => {
      this.#changedAtMs = Math.max(this.#changedAtMs, stats?.ctimeMs ?? 0);
      const isDirectory = stats?.isDirectory() === true;
      const isPolled = isLink || (stats?.isFile() === true && this.#isShared(name, stats));
      if (!isDirectory && !isPolled) return;
      const path = join(this.#root, name);
      if (isPolled || name === "") this.#polled.set(path, stateOf(stats));
      if (stats === undefined || (!isDirectory && watched.size >= LINK_WATCHES_MAX)) return;
      const isAdded = this.#watcher?.add({ path, isDirectory, inode: inodeOf(stats) }) === true;
      watched.add(path);
      if (!isDirectory) return;
      this.#devices.set(name, stats.dev);
      isWatched &&= isAdded && isLocalByDevice.getOrInsertComputed(stats.dev, () => isLocal(path));
    };
    const files = listDocumentFiles(this.#root, (name) => void skipped.add(name), visit);
    const isSame =
      files.size === this.files.size &&
      files.entries().every(([name, fingerprint]) => this.files.get(name) === fingerprint) &&
      skipped.symmetricDifference(this.skipped).size === 0;
    this.#watcher?.keepOnly(watched);
    this.#isWatched = isWatched;
    this.#isRootLinked = isWatched && realpathSync.native(this.#root) !== this.#root;
    this.files = files;
    this.skipped = skipped;
    return !isSame;
  }

  /** Returns whether a file has another path, through a hard link or a mount. */
  #isShared(name: string, { nlink, dev }: Stats): boolean {
    return (
      nlink > 1 || dev !== this.#devices.get(name.slice(0, Math.max(name.lastIndexOf("/"), 0)))
    );
  }
}

/** Notifications cover the entries of a directory, so only its identity is polled. */
function stateOf(stats: Stats | undefined): string {
  return stats?.isDirectory() === true ? inodeOf(stats) : fingerprintOf(stats);
}

function inodeOf({ dev, ino }: Stats): string {
  return `${dev}:${ino}`;
}

function isLocal(path: string): boolean {
  return LOCAL_FILE_SYSTEMS.has(statfsSync(path).type >>> 0);
}

/** The magic numbers of ext4, XFS, Btrfs, tmpfs, overlayfs, ZFS, F2FS and bcachefs. */
const LOCAL_FILE_SYSTEMS = new Set([
  0xef53, 0x58465342, 0x9123683e, 0x01021994, 0x794c7630, 0x2fc12fc1, 0xf2f52010, 0xca451a4e,
]);
/** The kernel drops notifications once 16,384 are waiting, and Node does not report that. */
const NOTIFICATIONS_MAX = 500;
/** The kernel's limit on watches is shared by all programs of a user, and can be as low as 8,192. */
const LINK_WATCHES_MAX = 1_000;
