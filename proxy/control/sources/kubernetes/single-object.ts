/** Reads and writes a Secret, ConfigMap or Lease in which Patina stores its own state. */
import { type ApiClient, hasStatus } from "./api-client.ts";

export interface NamedObject {
  readonly metadata?: { readonly name?: string; readonly resourceVersion?: string };
}

export class SingleObject<Content extends NamedObject> {
  readonly #client: Pick<ApiClient, "call">;
  readonly #collection: string;
  readonly #name: string;
  readonly #timeoutMs: number;

  /** `key` is `NAMESPACE/NAME`. */
  constructor(
    client: Pick<ApiClient, "call">,
    plural: "secrets" | "configmaps" | "leases",
    key: string,
    timeoutMs = REQUEST_TIMEOUT_MS,
  ) {
    const [namespace, name = ""] = key.split("/");
    const group = plural === "leases" ? "/apis/coordination.k8s.io/v1" : "/api/v1";
    this.#client = client;
    this.#collection = `${group}/namespaces/${namespace}/${plural}`;
    this.#name = name;
    this.#timeoutMs = timeoutMs;
  }

  /** Returns null if the object does not exist. */
  async read(): Promise<Content | null> {
    const signal = AbortSignal.timeout(this.#timeoutMs);
    try {
      return await this.#client.call(`${this.#collection}/${this.#name}`, { signal });
    } catch (error) {
      if (hasStatus(error, 404)) return null;
      throw error;
    }
  }

  /** Creates the object, or replaces the version in its `metadata`. Rejects with 409 after another write. */
  async write(content: Content): Promise<void> {
    const isNew = content.metadata?.resourceVersion === undefined;
    await this.#client.call(isNew ? this.#collection : `${this.#collection}/${this.#name}`, {
      method: isNew ? "POST" : "PUT",
      body: { ...content, metadata: { name: this.#name, ...content.metadata } },
      signal: AbortSignal.timeout(this.#timeoutMs),
    });
  }
}

const REQUEST_TIMEOUT_MS = 10_000;
