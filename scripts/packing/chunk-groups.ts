/**
 * Merges small chunks. The bundler creates a chunk for each combination of entry points and commands that
 * share code, which leaves a thread with over a hundred modules to resolve and link.
 *
 * Chunks are merged if every frequently started program loads either both or neither, so those programs load
 * no additional code. Other programs may, which is why merged chunks must also need the same large chunks, entry
 * points and npm packages. All tiny helpers share one chunk, because loading one more file costs more than they do.
 */
import type { OutputChunk } from "rolldown";

/** The frequently started programs. Each pattern matches the modules that one loads during its startup. */
const PROGRAMS = [
  /\/cli\/cli\.ts$/,
  /\/cli\/commands\/client\/(?:targets|objects-client)\.ts$/,
  /\/cli\/commands\/(?:monitor\/status|apps\/routes)\.ts$/,
  /\/cli\/commands\/run\/run\.ts$|\/cli\/config\/native-components\.ts$/,
  /\/cli\/commands\/run\/check\.ts$/,
  /\/cli\/quick-proxy\/proxy-main\.ts$/,
  /\/proxy\/edge-main\.ts$/,
  /\/proxy\/(?:edge-main|data-plane\/data-plane|usage\/usage-saver)\.ts$/,
  /\/relay-main\.ts$/,
  /\/threads\/certificate-thread\.ts$/,
  /\/threads\/data-plane-thread\.ts$/,
  /\/threads\/replica-thread\.ts$|\/proxy\/control\/.*\/service\.ts$/,
  /\/threads\/store-thread\.ts$|\/store-worker\.ts$/,
  /\/threads\/table-thread\.ts$/,
  /\/query-worker\.ts$/,
  /\/watchdog-thread\.ts$/,
  /\/log-thread\.ts$/,
];
/** Maximum size of a chunk that is merged. */
const MERGED_BYTES_MAX = 100_000;
const TINY_BYTES_MAX = 2_500;
/** Matches the modules that Node has loaded before a program starts. */
const PRELOADED = /^node:(?:buffer|events|fs|path|url|util)$/;

export class ChunkGraph {
  readonly #chunkByName: ReadonlyMap<string, OutputChunk>;

  constructor(chunks: readonly OutputChunk[]) {
    this.#chunkByName = new Map(chunks.map((chunk) => [chunk.fileName, chunk]));
  }

  /** Returns these names, and those of all chunks and external modules that they import statically. */
  loadedBy(names: readonly string[]): Set<string> {
    const loaded = new Set(names);
    for (const name of loaded) for (const other of this.#importsOf(name)) loaded.add(other);
    return loaded;
  }

  /** Returns the name of the merged chunk for each module that belongs in one. */
  groupByModule(): Map<string, string> {
    const chunks = [...this.#chunkByName.values()];
    const programs = PROGRAMS.map((pattern) => {
      const roots = chunks.filter(({ moduleIds }) => moduleIds.some((id) => pattern.test(id)));
      if (roots.length === 0) throw new Error(`no module matches ${pattern}; update PROGRAMS`);
      return this.loadedBy(roots.map(({ fileName }) => fileName));
    });
    const groups = new Map<string, string>();
    const groupByKey = new Map<string, string>();
    for (const { fileName, moduleIds } of chunks) {
      const users = programs.flatMap((loaded, index) => (loaded.has(fileName) ? [index] : []));
      if (users.length === 0 || this.#isSeparate(fileName)) continue;
      const loaded = [...this.loadedBy([fileName])];
      const needed = loaded.filter((name) => this.#isSeparate(name)).toSorted();
      const isHelper = users.length > 1 && loaded.every((name) => this.#isTiny(name));
      const key = isHelper ? "helpers" : JSON.stringify([users, needed]);
      const group = groupByKey.getOrInsert(key, `shared-${groupByKey.size}`);
      for (const id of moduleIds) groups.set(id, group);
    }
    return groups;
  }

  /** Throws if chunks import each other, which would change the order in which their modules run. */
  rejectCycles(): void {
    for (const name of this.#chunkByName.keys()) {
      if (this.loadedBy(this.#importsOf(name)).has(name)) throw new Error(`${name} imports itself`);
    }
  }

  #importsOf(name: string): readonly string[] {
    return this.#chunkByName.get(name)?.imports ?? [];
  }

  /** Returns whether a module is an npm package, an entry point or large, and is therefore never merged. */
  #isSeparate(name: string): boolean {
    const chunk = this.#chunkByName.get(name);
    if (chunk === undefined) return !name.startsWith("node:");
    return chunk.isEntry || chunk.isDynamicEntry || chunk.code.length > MERGED_BYTES_MAX;
  }

  #isTiny(name: string): boolean {
    const bytes = this.#chunkByName.get(name)?.code.length ?? Infinity;
    return PRELOADED.test(name) || (bytes <= TINY_BYTES_MAX && !this.#isSeparate(name));
  }
}
