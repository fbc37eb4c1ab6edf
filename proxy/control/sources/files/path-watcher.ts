/** Receives the kernel's notifications about a set of directories and files, without loading a parser. */
import { type FSWatcher, watch } from "node:fs";
import { formatOf } from "./file-extensions.ts";

export interface WatchedPath {
  readonly path: string;
  readonly isDirectory: boolean;
  /** Identifies the inode, because a watch stays with it when another file takes its path. */
  readonly inode: string;
}

/** `entry` names the changed entry of a directory. It is null for a file, and if any entry may have changed. */
type ChangeListener = (path: string, entry: string | null) => void;

export class PathWatcher {
  readonly #onChange: ChangeListener;
  readonly #watches = new Map<string, WatchedPath & { readonly watcher: FSWatcher }>();

  constructor(onChange: ChangeListener) {
    this.#onChange = onChange;
  }

  get paths(): WatchedPath[] {
    return [...this.#watches.values()].map(({ watcher: _watcher, ...watched }) => watched);
  }

  /** Returns false if the path cannot be watched, for example at the kernel's limit. The caller must then poll it. */
  add(watched: WatchedPath): boolean {
    const { path, isDirectory, inode } = watched;
    if (this.#watches.get(path)?.inode === inode) return true;
    this.#delete(path);
    let watcher: FSWatcher;
    try {
      watcher = watch(path, { persistent: false });
    } catch {
      return false;
    }
    const handleLoss = (): void => {
      this.#delete(path);
      this.#onChange(path, null);
    };
    watcher.on("change", (event, name) => {
      const entry = String(name);
      // The kernel reports the deletion of a watched path under its own name, and can reuse its inode number.
      if (!isDirectory || (event === "rename" && path.endsWith(`/${entry}`))) handleLoss();
      // A Kubernetes volume replaces all files by renaming its link `..data`.
      else if (entry.startsWith("..")) this.#onChange(path, null);
      else if (!entry.startsWith(".") && (event === "rename" || formatOf(entry) !== null))
        this.#onChange(path, entry);
    });
    watcher.on("error", handleLoss);
    this.#watches.set(path, { ...watched, watcher });
    return true;
  }

  /** Closes all other watches. */
  keepOnly(paths: ReadonlySet<string>): void {
    for (const path of this.#watches.keys()) if (!paths.has(path)) this.#delete(path);
  }

  close(): void {
    this.keepOnly(new Set());
  }

  #delete(path: string): void {
    this.#watches.get(path)?.watcher.close();
    this.#watches.delete(path);
  }
}
