/**
 * Indexes a source's declarations by object, and links the objects whose publication depends on each other. An
 * object is linked to its app and to the app of its site. All objects are identified by `objectKey`.
 */
import { objectKey } from "../../apps/objects/object-key.ts";
import { appsOf, type Declaration, type UnreadUnit } from "../source-update.ts";

interface Entry {
  readonly unit: string;
  /** The position among the unit's declarations. */
  readonly at: number;
  readonly declaration: Declaration;
}

export class DeclarationIndex {
  readonly #byUnit = new Map<string, readonly Declaration[]>();
  readonly #byKey = new Map<string, Entry[]>();
  /** The objects that are declared for each app, or linked to it by `link`. */
  readonly #members = new Map<string, Set<string>>();
  /** The app to which an object belongs in the store, if no declaration has that app. */
  readonly #links = new Map<string, string>();
  readonly #machinesByAddress = new Map<string, Set<string>>();
  #rejected: readonly UnreadUnit["copies"][] = [];
  #rejectedObjects: readonly Declaration[] = [];
  #changed = new Set<string>();

  /** The declarations of the units that have been read. */
  get units(): ReadonlyMap<string, readonly Declaration[]> {
    return this.#byUnit;
  }

  /** Replaces the declarations of a unit. Undefined removes the unit. */
  set(unit: string, declarations: readonly Declaration[] | undefined): void {
    const before = this.#byUnit.get(unit);
    if (before === declarations) return;
    if (declarations === undefined) this.#byUnit.delete(unit);
    else this.#byUnit.set(unit, declarations);
    this.#replace(unit, before ?? [], declarations ?? []);
  }

  /** Replaces the apps of the invalid units. They are linked like other objects, but are not declared. */
  setRejected(unread: readonly UnreadUnit[]): void {
    const lists = unread.flatMap(({ copies }) => (copies ? [copies] : []));
    const before = this.#rejected;
    if (lists.length === before.length && lists.every((list, at) => list === before[at])) return;
    this.#rejected = lists;
    const objects = lists
      .flat()
      .flatMap(({ unit, document, hostnames, rules }) => [
        { kind: "apps", document, digest: JSON.stringify([unit, document.settings, rules]) },
        ...hostnames.map((id) => ({ kind: "hostnames", document: { id, appId: document.id } })),
      ]);
    this.#replace(REJECTED, this.#rejectedObjects, objects as Declaration[]);
    this.#rejectedObjects = objects as Declaration[];
  }

  /** Returns the objects whose declarations have changed since the last call, and their former apps. */
  takeChanged(): ReadonlySet<string> {
    const changed = this.#changed;
    this.#changed = new Set();
    return changed;
  }

  /** Returns whether any unit mentions an object, or any object is linked to it. */
  has(key: string): boolean {
    return this.#byKey.has(key) || this.#members.has(key);
  }

  keys(): Iterable<string> {
    return this.#byKey.keys();
  }

  declarationsOf(key: string): Declaration[] {
    const entries = this.#byKey.get(key) ?? [];
    return entries.flatMap(({ unit, declaration }) => (unit === REJECTED ? [] : declaration));
  }

  /** Returns the declarations of some objects by unit, in their original order. */
  select(keys: Iterable<string>): Map<string, readonly Declaration[]> {
    const byUnit = new Map<string, Entry[]>();
    for (const key of keys)
      for (const entry of this.#byKey.get(key) ?? [])
        if (entry.unit !== REJECTED) byUnit.getOrInsertComputed(entry.unit, () => []).push(entry);
    const inOrder = (entries: readonly Entry[]): Declaration[] =>
      entries.toSorted((one, other) => one.at - other.at).map(({ declaration }) => declaration);
    return new Map(byUnit.entries().map(([unit, entries]) => [unit, inOrder(entries)]));
  }

  /** Returns an object's apps, and an app's objects. */
  neighborsOf(key: string): string[] {
    return [...this.#appsOf(key), ...(this.#members.get(key) ?? [])];
  }

  /** Returns the declared machines that have a service at an address. */
  machinesAt(address: string): Iterable<string> {
    return this.#machinesByAddress.get(address) ?? [];
  }

  /** Links an object to an app that its declarations may lack, or removes that link. */
  link(key: string, appKey: string | null): void {
    const before = this.#links.get(key);
    if (before === appKey || (before === undefined && appKey === null)) return;
    this.#links.delete(key);
    const declared = this.#appsOf(key);
    if (before !== undefined && !declared.includes(before)) deleteFrom(this.#members, before, key);
    if (appKey === null || declared.includes(appKey)) return;
    this.#links.set(key, appKey);
    addTo(this.#members, appKey, key);
  }

  #replace(unit: string, before: readonly Declaration[], after: readonly Declaration[]): void {
    const added = Map.groupBy(after, keyOf);
    for (const [key, all] of Map.groupBy(before, keyOf)) {
      this.#remove(key, unit, all);
      if (summarize(all) === summarize(added.get(key) ?? [])) added.delete(key);
      else for (const one of [key, ...all.flatMap(appKeysOf)]) this.#changed.add(one);
    }
    for (const key of added.keys()) this.#changed.add(key);
    for (const [at, declaration] of after.entries()) this.#add({ unit, at, declaration });
  }

  #appsOf(key: string): string[] {
    const declared = (this.#byKey.get(key) ?? []).flatMap((one) => appKeysOf(one.declaration));
    const linked = this.#links.get(key);
    return linked === undefined ? declared : [...declared, linked];
  }

  #add(entry: Entry): void {
    const { declaration } = entry;
    const key = keyOf(declaration);
    const entries = this.#byKey.get(key);
    if (entries === undefined) this.#byKey.set(key, [entry]);
    else entries.push(entry);
    for (const appKey of appKeysOf(declaration))
      if (appKey !== key) addTo(this.#members, appKey, key);
    for (const address of addressesOf(declaration)) addTo(this.#machinesByAddress, address, key);
  }

  #remove(key: string, unit: string, removed: readonly Declaration[]): void {
    const others = (this.#byKey.get(key) ?? []).filter((entry) => entry.unit !== unit);
    if (others.length > 0) this.#byKey.set(key, others);
    else this.#byKey.delete(key);
    const apps = this.#appsOf(key);
    for (const appKey of removed.flatMap(appKeysOf))
      if (!apps.includes(appKey)) deleteFrom(this.#members, appKey, key);
    const addresses = others.flatMap(({ declaration }) => addressesOf(declaration));
    for (const address of removed.flatMap(addressesOf))
      if (!addresses.includes(address)) deleteFrom(this.#machinesByAddress, address, key);
  }
}

export function keyOf({ kind, document }: Pick<Declaration, "kind" | "document">): string {
  return objectKey(kind, document.id);
}

function appKeysOf(declaration: Declaration): string[] {
  const [app = "", site = ""] = appsOf(declaration);
  return app === site
    ? [objectKey("apps", app)]
    : [objectKey("apps", app), objectKey("apps", site)];
}

function addressesOf({ document }: Declaration): string[] {
  return "services" in document ? document.services.map(({ address }) => address) : [];
}

/** The digest stands for the document. The hostname of an invalid unit has none, so its app is included. */
function summarize(declarations: readonly Declaration[]): string {
  return JSON.stringify(declarations.map((one) => ({ ...one, document: appsOf(one)[0] })));
}

function addTo(sets: Map<string, Set<string>>, name: string, key: string): void {
  sets.getOrInsertComputed(name, () => new Set()).add(key);
}

function deleteFrom(sets: Map<string, Set<string>>, name: string, key: string): void {
  const keys = sets.get(name);
  if (keys?.delete(key) === true && keys.size === 0) sets.delete(name);
}

/** The unit of all rejected apps. No file, container or service has this name. */
const REJECTED = "\0";
