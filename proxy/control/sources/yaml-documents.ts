/**
 * Parses YAML in time that is linear in its length, plus a fixed allowance for aliases.
 *
 * The library's own limit counts aliases, whatever their size. It also searches the whole document for each
 * alias, and the whole mapping for each key. One pass over the nodes therefore replaces these three steps.
 */
import {
  type Alias,
  type Document,
  isAlias,
  isCollection,
  isMap,
  isNode,
  isPair,
  isScalar,
  type Node,
  type Pair,
  parseAllDocuments,
} from "yaml";
import { errorText } from "#base/errors.ts";
import { failure, type Result, success } from "#base/result.ts";

export interface YamlDocument {
  readonly value: unknown;
  /** The syntax tree, which has the offset of each value. */
  readonly root: Document["contents"];
  /** The first thing that the parser has ignored, such as an unknown tag. */
  readonly warning: YamlProblem | undefined;
}

export interface YamlProblem {
  readonly offset: number;
  readonly message: string;
}

/** Returns the documents with their aliases and merge keys resolved, or the first problem. */
export function readYaml(text: string): Result<YamlDocument[], YamlProblem> {
  const options = { merge: true, prettyErrors: false, uniqueKeys: false };
  const resolver = new AliasResolver();
  const documents: YamlDocument[] = [];
  for (const document of parseAllDocuments(text, options)) {
    const [error, warning] = [document.errors[0], document.warnings[0]].map(
      (one) => one && { offset: one.pos[0], message: one.message },
    );
    try {
      resolver.resolve(document);
      const problem = resolver.unresolved ?? error ?? resolver.problem;
      if (problem !== undefined) return failure(problem);
      documents.push({ value: document.toJS(), root: document.contents, warning });
    } catch (thrown) {
      // The library throws for a merge of anything but mappings, and deep nesting overflows the stack.
      return failure(error ?? { offset: document.range[0], message: errorText(thrown) });
    }
  }
  return success(documents);
}

/** The size of a node after expansion. */
interface Extent {
  readonly values: number;
  /** The number of keys that merging the node copies. */
  readonly keys: number;
}

/** There is one instance for each text, whose documents share `EXPANDED_VALUES_MAX`. */
class AliasResolver {
  /** The first alias without an anchor. It also explains the syntax errors that such a value causes. */
  unresolved: YamlProblem | undefined;
  /** The first other problem. */
  problem: YamlProblem | undefined;
  #expandedValues = 0;
  /** An anchor has no extent until its node has ended. */
  readonly #anchors = new Map<string, { readonly node: Node; extent?: Extent }>();

  resolve(document: Document): void {
    this.#anchors.clear();
    this.#measure(document.contents);
  }

  #measure(node: unknown): Extent {
    if (isPair(node)) return this.#measurePair(node);
    if (isAlias(node)) return this.#bind(node);
    if (!isNode(node)) return EMPTY;
    const anchor: { readonly node: Node; extent?: Extent } = { node };
    if (node.anchor) this.#anchors.set(node.anchor, anchor);
    let values = 1 + (isScalar(node) ? (node.source?.length ?? 0) / CHARACTERS_PER_VALUE : 0);
    let keys = 0;
    for (const item of isCollection(node) ? node.items : []) {
      const extent = this.#measure(item);
      values += extent.values;
      keys += extent.keys;
    }
    if (isMap(node)) this.#checkUniqueKeys(node.items);
    anchor.extent = { values, keys };
    return anchor.extent;
  }

  #measurePair({ key, value }: Pair): Extent {
    const name = this.#measure(key);
    const named = isAlias(key) ? this.#anchors.get(key.source)?.node : key;
    if (isCollection(named))
      this.#report(named, "a key cannot be a list or a mapping; put text such as {{x}} in quotes");
    const content = this.#measure(value);
    const values = name.values + content.values;
    if (!isScalar(key) || key.source !== "<<") return { values, keys: 1 };
    // Each level of nested merges copies all keys again.
    this.#charge(key, content.keys);
    return { values: values + content.keys, keys: content.keys };
  }

  /** Makes an alias convert to a copy of its anchor's node, without the library's search. */
  #bind(alias: Alias): Extent {
    const written = JSON.stringify(`*${alias.source}`);
    const anchor = this.#anchors.get(alias.source);
    if (anchor === undefined) {
      const message =
        `${written} is read as an alias, and no anchor has that name; put a value that` +
        ` starts with * in quotes, as in ${written}`;
      this.unresolved ??= { offset: alias.range?.[0] ?? 0, message };
      return EMPTY;
    }
    const { node, extent } = anchor;
    if (extent === undefined) {
      this.#report(alias, `the alias ${written} is inside the value that it refers to`);
      return EMPTY;
    }
    Object.assign(alias, { resolve: () => node, toJSON: node.toJSON.bind(node) });
    this.#charge(alias, extent.values);
    return extent;
  }

  #checkUniqueKeys(pairs: readonly Pair[]): void {
    const seen = new Set<unknown>();
    for (const { key } of pairs) {
      if (!isScalar(key)) continue;
      if (seen.has(key.value))
        this.#report(key, `the key ${JSON.stringify(key.source)} is repeated`);
      seen.add(key.value);
    }
  }

  #charge(node: Node, values: number): void {
    this.#expandedValues += values;
    if (this.#expandedValues > EXPANDED_VALUES_MAX) this.#report(node, TOO_LARGE);
  }

  #report(node: Node, message: string): void {
    this.problem ??= { offset: node.range?.[0] ?? 0, message };
  }
}

const EMPTY: Extent = { values: 1, keys: 0 };
/** Enough for 20,000 objects that each merge a template of 50 short fields. */
const EXPANDED_VALUES_MAX = 5_000_000;
/** Long strings count as several values, because validation and storage handle every copy. */
const CHARACTERS_PER_VALUE = 20;
const TOO_LARGE =
  `aliases and merge keys expand to more than ${EXPANDED_VALUES_MAX / 1e6} million values;` +
  " use fewer nested templates, or split the file";
