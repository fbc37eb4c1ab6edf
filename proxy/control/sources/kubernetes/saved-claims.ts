/**
 * Stores which namespaces hold which hostnames and certificate names, for the next holder of the Lease. They
 * are in a ConfigMap next to the Lease, because all edges can lose their databases together.
 */
import { promisify } from "node:util";
import { gunzipSync, gzip } from "node:zlib";
import { errorText } from "#base/errors.ts";
import { type ApiClient, hasStatus } from "./api-client.ts";
import { type NamedObject, SingleObject } from "./single-object.ts";

interface ConfigMap extends NamedObject {
  readonly binaryData?: Readonly<Record<string, string>>;
}

/** There is one instance for each session. */
export class SavedClaims {
  /** The reason why the last attempt to save has failed, or null. */
  problem: string | null = null;
  readonly #key: string;
  readonly #object: SingleObject<ConfigMap>;
  #saved: ReadonlySet<string> = new Set();

  constructor(client: Pick<ApiClient, "call">, lease: string) {
    this.#key = `${lease}-claims`;
    this.#object = new SingleObject(client, "configmaps", this.#key);
  }

  /** Routing does not depend on the ConfigMap, so a forbidden or damaged one is treated as empty. */
  async load(): Promise<ReadonlySet<string>> {
    try {
      const content = (await this.#object.read())?.binaryData?.[FILE];
      const text = content ? gunzipSync(Buffer.from(content, "base64")).toString() : "";
      this.#saved = new Set(text === "" ? [] : text.split("\n"));
    } catch (error) {
      const isDamaged = String((error as NodeJS.ErrnoException).code).startsWith("Z_");
      if (!isDamaged && !hasStatus(error, 403)) throw error;
    }
    return this.#saved;
  }

  /** Writes the claims if they have changed. Never rejects. */
  async save(held: ReadonlySet<string>): Promise<void> {
    try {
      if (held !== this.#saved && held.symmetricDifference(this.#saved).size > 0) {
        const content = await promisify(gzip)([...held].sort().join("\n"));
        const binaryData = { [FILE]: content.toString("base64") };
        await this.#object.write({ ...(await this.#object.read()), binaryData });
      }
      this.#saved = held;
      this.problem = null;
    } catch (error) {
      const effect = "so an edit while no edge holds the Lease can take another namespace's name";
      this.problem = `cannot write the ConfigMap ${this.#key}, ${effect}: ${errorText(error)}`;
    }
  }
}

const FILE = "claims.gz";
