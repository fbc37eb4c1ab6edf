/**
 * Keeps a signer's CA directory in a Secret, so that the cluster's identity outlives every node.
 *
 *     global.FILE, regions.REGION.FILE, edge-secrets.FILE    the files of those directories
 *     hosts.json                                             edges, removals and revocations
 *
 * The Secret's keys replace those on the disk. The only exceptions are a directory that the Secret lacks,
 * and one that the operator has changed on this host since it last matched the Secret, as in a rotation.
 * `hosts.json` is merged like the list of another signer. Every write names the version that it has read.
 */
import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { PatinaError } from "#base/errors.ts";
import { statementIdOf } from "../../../removals/removal.ts";
import { CaDirectory, EDGE_KEY, EDGE_SECRETS } from "../../hosts/enrollment/signer/ca-directory.ts";
import { activeHosts, HostRegistry } from "../../hosts/enrollment/signer/host-registry.ts";
import {
  addressedAtMsOf,
  encodeHostList,
  hostList,
  type HostList,
} from "../../hosts/enrollment/protocol.ts";
import { listIfPresent, parseJson, writePrivately } from "../../hosts/enrollment/record-files.ts";
import { type ApiClient, hasStatus } from "./api-client.ts";
import { type NamedObject, SingleObject } from "./single-object.ts";

/** Base64 contents by key or file name. */
type Files = Record<string, string>;
/** The files of each directory, by its path within the CA directory. */
type Keys = Map<string, Files>;

interface Secret extends NamedObject {
  readonly type?: string;
  readonly data?: Files;
}

export class CaSecret {
  readonly #key: string;
  readonly #object: SingleObject<Secret>;
  readonly #path: string;
  readonly #hosts: HostRegistry;
  /** The keys that the disk and the Secret both had after the last `sync`. */
  #agreed: Keys = new Map();

  /** `key` is the Secret's `NAMESPACE/NAME`, and `path` is `signer.ca_dir`. */
  constructor(client: Pick<ApiClient, "call">, key: string, path: string) {
    this.#key = key;
    this.#object = new SingleObject(client, "secrets", key);
    this.#path = path;
    this.#hosts = new HostRegistry(path);
  }

  /** Creates the Secret with a new CA, unless another host is faster. Call `sync` to get the keys. */
  async create(region: string): Promise<void> {
    const draft = new CaDirectory(`${this.#path}.new`);
    const discard = () => rm(draft.path, { recursive: true, force: true });
    await discard();
    try {
      await draft.initialize({ isPerRegion: true });
      await draft.addRegion(region);
      await draft.createEdgeKey();
      await this.#object.write({ type: TYPE, data: flatten(await readKeys(draft.path)) });
    } catch (error) {
      if (!hasStatus(error, 409)) throw error;
    } finally {
      await discard();
    }
  }

  /**
   * Merges the directory and the Secret, either of which may be missing. Returns false if both are. Rejects
   * with `SIGNER_STATE`, and changes neither, if the Secret is damaged or belongs to another cluster.
   */
  async sync(): Promise<boolean> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#merge();
      } catch (error) {
        if (!hasStatus(error, 409) || attempt === ATTEMPTS_MAX) throw error;
      }
    }
  }

  async #merge(): Promise<boolean> {
    const secret = await this.#object.read();
    const stored = unflatten(secret?.data ?? {});
    const own = await readKeys(this.#path);
    if (secret === null && !own.has(GLOBAL)) return false;
    const listed = secret === null ? NO_HOSTS : this.#validate(secret, stored, own);
    const keys = new Map([...own, ...stored]);
    for (const [directory, files] of stored) {
      const local = own.get(directory);
      if (local && isDeepStrictEqual(files, this.#agreed.get(directory)))
        keys.set(directory, local);
      else await replaceFiles(join(this.#path, directory), files, local ?? {});
    }
    await this.#hosts.merge(listed);
    const list = selectHosts(await this.#hosts.list(), listed);
    // A record that has been deleted causes no write, because another signer may still have it.
    if (!isDeepStrictEqual(keys, stored) || factsOf(list).difference(factsOf(listed)).size > 0) {
      const others = Object.entries(secret?.data ?? {}).filter(([key]) => !KEY.test(key));
      const hosts = Buffer.from(JSON.stringify(encodeHostList(list))).toString("base64");
      const data = { ...Object.fromEntries(others), ...flatten(keys), [HOSTS]: hosts };
      await this.#object.write({ type: TYPE, ...secret, data });
    }
    this.#agreed = keys;
    return true;
  }

  /** Returns the Secret's hosts. */
  #validate({ data = {} }: Secret, stored: Keys, own: Keys): HostList {
    const errorOf = (text: string) =>
      new PatinaError("SIGNER_STATE", `the Secret ${this.#key} ${text}`);
    const text = data[HOSTS] && Buffer.from(data[HOSTS], "base64").toString();
    const listed = text ? parseJson(text, hostList) : NO_HOSTS;
    const isIntact = stored.has(GLOBAL) && [...stored].every(([path, one]) => isUsable(path, one));
    if (listed === null || !isIntact)
      throw errorOf("is damaged; restore it, or delete it so that a running edge stores it again");
    const [theirs, ours] = [stored, own].map((keys) => Object.values(keys.get(GLOBAL) ?? {}));
    if (own.has(GLOBAL) && !ours?.some((file) => theirs?.includes(file)))
      throw errorOf(
        `has another CA than ${this.#path}; restore the right Secret, or empty this node's data directory`,
      );
    return listed;
  }
}

/** Omits a directory whose files are still being created. */
async function readKeys(path: string): Promise<Keys> {
  const regions = (await new CaDirectory(path).regions()).map((region) => `regions/${region}`);
  const keys: Keys = new Map();
  for (const directory of [GLOBAL, ...regions, EDGE_SECRETS]) {
    const files: Files = {};
    for (const name of await listIfPresent(join(path, directory))) {
      if (KEY.test(keyOf(directory, name)) && !name.endsWith(".tmp"))
        files[name] = await readFile(join(path, directory, name), "base64");
    }
    if (isUsable(directory, files)) keys.set(directory, files);
  }
  return keys;
}

function isUsable(directory: string, files: Files): boolean {
  const required = directory === EDGE_SECRETS ? [EDGE_KEY] : ["ca.key", "ca.pem"];
  return required.every((name) => files[name]);
}

/** Writes a certificate after its key and deletes it first, because a signer reads both if it exists. */
async function replaceFiles(path: string, files: Files, before: Files): Promise<void> {
  for (const name of Object.keys(files).toSorted()) {
    if (files[name] !== before[name])
      await writePrivately(join(path, name), Buffer.from(files[name] ?? "", "base64"));
  }
  for (const name of Object.keys(before).toSorted().toReversed())
    if (files[name] === undefined) await rm(join(path, name), { force: true });
}

function keyOf(directory: string, name: string): string {
  return `${directory.replace("/", ".")}.${name}`;
}

function flatten(keys: Keys): Files {
  const data: Files = {};
  for (const [directory, files] of keys)
    for (const [name, content] of Object.entries(files)) data[keyOf(directory, name)] = content;
  return data;
}

function unflatten(data: Files): Keys {
  const keys: Keys = new Map();
  for (const [key, content] of Object.entries(data)) {
    const [, authority, file, secret] = KEY.exec(key) ?? [];
    const name = file ?? secret;
    const directory = authority?.replace(".", "/") ?? EDGE_SECRETS;
    if (name !== undefined) keys.getOrInsert(directory, {})[name] = content;
  }
  return keys;
}

/**
 * Returns what a new signer cannot get from a member: removals, revocations, and the addresses of the edges.
 * A signer skips a statement that its records imply, so those of `listed` are kept.
 */
function selectHosts(list: HostList, listed: HostList): HostList {
  const edges = activeHosts(list)
    .filter(({ role }) => role === "edge")
    .sort((one, other) => addressedAtMsOf(one) - addressedAtMsOf(other));
  const newest = Map.groupBy(edges, ({ region }) => region)
    .values()
    .flatMap((group) => group.slice(-EDGES_PER_REGION_MAX).map(({ id }) => id));
  const ids = new Set([...newest, ...list.removed]);
  const statements = [...listed.statements, ...list.statements]
    .filter(({ expiresAtMs }) => expiresAtMs > Date.now())
    .map((one) => [statementIdOf(one), one] as const);
  return {
    hosts: list.hosts.filter(({ id }) => ids.has(id)),
    removed: list.removed,
    statements: [...new Map(statements).values()],
  };
}

function factsOf({ hosts, removed, statements }: HostList): Set<string> {
  const records = hosts.map((host) => `${host.id} ${addressedAtMsOf(host)}`);
  return new Set([...records, ...removed, ...statements.map(statementIdOf)]);
}

/** The source watches only Opaque and TLS Secrets, so no route can refer to this one. */
const TYPE = "patina.internal/ca";
const GLOBAL = "global";
const HOSTS = "hosts.json";
const KEY =
  /^(?:(global|regions\.\w[\w.-]*)\.((?:ca|next|former)\.(?:key|pem))|edge-secrets\.(\w[\w.-]*))$/;
const NO_HOSTS: HostList = { hosts: [], removed: [], statements: [] };
/** A Secret holds 1 MiB, and a record has about 700 bytes. */
const EDGES_PER_REGION_MAX = 100;
/** Each conflict means that another host's write has succeeded. */
const ATTEMPTS_MAX = 20;
