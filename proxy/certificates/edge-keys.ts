/**
 * Reads and writes the edge key file, a list of X25519 keys in PEM. The first key seals new private
 * keys, and the others exist during a rotation. Edges have the private keys, and worker hosts have a
 * copy that contains only the public keys.
 */
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  hash,
  type KeyObject,
} from "node:crypto";
import { readFileSync } from "node:fs";
import { readPemBlocks } from "#base/net/pem.ts";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import { watchFiles, type FileReader, type FileWatch } from "#base/file-watch.ts";
import type { Logger } from "#base/logger.ts";
import { edgeKeyError } from "./errors.ts";

export interface EdgeKey {
  /** The first 16 hexadecimal digits of the SHA-256 of `publicBytes`. */
  readonly id: string;
  readonly publicKey: KeyObject;
  readonly publicBytes: Buffer;
  /** Null on a worker host. */
  readonly privateKey: KeyObject | null;
}

/** The keys of one file, in order. */
export type EdgeKeys = readonly [EdgeKey, ...EdgeKey[]];

/** An edge key file that is reloaded when it changes. */
export class EdgeKeyFile {
  readonly path: string;
  readonly #watch: FileWatch;
  readonly #log: Logger | null;
  #keys: EdgeKeys;
  /** Every key loaded so far. A file that is replaced by mistake then stops no handshakes. */
  readonly #keyById = new Map<string, EdgeKey>();

  /** Throws `CERTIFICATE_EDGE_KEY`. Pass a log on only one thread, to report each change once. */
  constructor(path: string, log: Logger | null = null) {
    this.path = path;
    this.#log = log;
    this.#keys = readEdgeKeys(path);
    this.#watch = watchFiles([path], (read) => this.#use(readEdgeKeys(path, read)));
    this.#use(readEdgeKeys(path));
  }

  get keys(): EdgeKeys {
    return this.#keys;
  }

  /** Returns a key that is in the file, or that was in it earlier during this run. */
  find(id: string): EdgeKey | undefined {
    return this.#keyById.get(id);
  }

  /** Reloads the file if it has changed, and returns true if it did. Costs one `stat` otherwise. */
  refresh(): boolean {
    return this.#report(this.#watch.check());
  }

  /** Like `refresh`, but does not block the thread. */
  async poll(): Promise<void> {
    this.#report(await this.#watch.poll());
  }

  #report(result: ReturnType<FileWatch["check"]>): boolean {
    if (result.kind === "failed" && !result.isRepeated) {
      const text = `${result.reason}; the previous edge key stays in use`;
      this.#log?.warn?.("edge-key-unreadable", text, { file: this.path });
    }
    return result.kind === "changed";
  }

  #use(keys: EdgeKeys): void {
    if (!keys.some(({ id }) => this.#keys.some((previous) => previous.id === id))) {
      this.#log?.warn?.(
        "edge-key-replaced",
        `${this.path} contains none of its previous keys; after a restart, this host cannot use` +
          " certificates that are still encrypted to them",
      );
    }
    this.#keys = keys;
    for (const key of keys) {
      if (key.privateKey !== null || !this.#keyById.has(key.id)) this.#keyById.set(key.id, key);
    }
  }
}

/** Reads a file of private or public edge keys. Throws `CERTIFICATE_EDGE_KEY`. */
export function readEdgeKeys(path: string, read: FileReader = readFileSync): EdgeKeys {
  try {
    const [first, ...others] = parseEdgeKeys(read(path).toString());
    if (first === undefined) throw new Error("it contains no key");
    return [first, ...others];
  } catch (error) {
    throw edgeKeyError(`cannot read the edge key in ${path}: ${errorText(error)}`, error);
  }
}

export function generateEdgeKey(): EdgeKey {
  return edgeKeyOf(generateKeyPairSync("x25519").privateKey);
}

/** Writes a new edge key to `path`, and its public half to `path.pub`. */
export function createEdgeKeyFile(path: string): EdgeKey {
  const key = generateEdgeKey();
  writeEdgeKeys(path, [key]);
  return key;
}

/** Replaces the private file at `path` and the public file `path.pub`. */
export function writeEdgeKeys(path: string, keys: EdgeKeys): void {
  writeAtomicallySync(path, privatePem(keys), { durable: true, mode: 0o600 });
  writeAtomicallySync(`${path}.pub`, publicPem(keys), { durable: true, mode: 0o644 });
}

/** Returns the contents of an edge's file. Throws `CERTIFICATE_EDGE_KEY` if a key is only public. */
export function privatePem(keys: EdgeKeys): string {
  return keys
    .map(({ id, privateKey }) => {
      if (privateKey === null) throw edgeKeyError(`the edge key ${id} is only a public key`);
      return privateKey.export({ type: "pkcs8", format: "pem" });
    })
    .join("");
}

/** Returns the contents of a worker host's file. */
export function publicPem(keys: EdgeKeys): string {
  return keys.map(({ publicKey }) => publicKey.export({ type: "spki", format: "pem" })).join("");
}

function parseEdgeKeys(text: string): EdgeKey[] {
  return readPemBlocks(text).flatMap(({ label, pem }) => {
    if (label === "PRIVATE KEY") return edgeKeyOf(createPrivateKey(pem));
    return label === "PUBLIC KEY" ? edgeKeyOf(createPublicKey(pem)) : [];
  });
}

function edgeKeyOf(key: KeyObject): EdgeKey {
  if (key.asymmetricKeyType !== "x25519") {
    throw new Error(`it contains a key of type ${key.asymmetricKeyType}, but edge keys are X25519`);
  }
  const privateKey = key.type === "private" ? key : null;
  const publicKey = privateKey === null ? key : createPublicKey(privateKey);
  const publicBytes = publicKey.export({ format: "raw-public" });
  return { id: hash("sha256", publicBytes).slice(0, 16), publicKey, publicBytes, privateKey };
}
