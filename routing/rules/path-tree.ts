/**
 * Finds the stored paths that are prefixes of a path, by whole segments. It is a sorted array with links to
 * parents, so its size does not depend on the number of segments, and a lookup takes one binary search.
 */

export interface PathNode<Value> {
  /** The stored path, followed by a slash. */
  readonly directory: string;
  readonly value: Value;
  /** The node of the longest stored prefix of this path. */
  readonly parent: PathNode<Value> | null;
}

export class PathTree<Value> {
  readonly #nodes: PathNode<Value>[] = [];

  /** Each key is a path followed by a slash. */
  constructor(valueByDirectory: ReadonlyMap<string, Value>) {
    for (const directory of [...valueByDirectory.keys()].toSorted()) {
      const parent = enclosing(this.#nodes.at(-1) ?? null, directory);
      this.#nodes.push({ directory, value: valueByDirectory.get(directory) as Value, parent });
    }
  }

  /** Returns the node of the longest stored prefix of a path, which may be the path itself. */
  longestPrefixOf(path: string): PathNode<Value> | null {
    let directory = path;
    let count = this.#countUpTo(path);
    // Appending the slash copies the path, and matters only if a stored path starts with all of it.
    if (this.#nodes[count]?.directory.startsWith(path) === true) {
      directory = `${path}/`;
      count = this.#countUpTo(directory);
    }
    return count === 0 ? null : enclosing(this.#nodes[count - 1] as PathNode<Value>, directory);
  }

  /** Returns whether a stored path continues this one with a slash. */
  hasPathBelow(path: string): boolean {
    const directory = `${path}/`;
    return this.#nodes[this.#countUpTo(directory)]?.directory.startsWith(directory) === true;
  }

  /** Returns the number of nodes that do not sort after `directory`. */
  #countUpTo(directory: string): number {
    let low = 0;
    let high = this.#nodes.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#nodes[middle] as PathNode<Value>).directory <= directory) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** Every stored prefix of `directory` is also a prefix of the node that sorts directly before it. */
function enclosing<Value>(
  before: PathNode<Value> | null,
  directory: string,
): PathNode<Value> | null {
  if (before === null || directory.startsWith(before.directory)) return before;
  let common = 0;
  while (before.directory.charCodeAt(common) === directory.charCodeAt(common)) common += 1;
  let node = before.parent;
  while (node !== null && node.directory.length > common) node = node.parent;
  return node;
}
