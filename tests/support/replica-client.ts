/** A client for the HTTP API of one replica in a test cluster. */
import { type TestResponse, send } from "./request-fixture.ts";

export interface ReplicaClientOptions {
  readonly host: string;
  /** Name of the region, or `global`. */
  readonly cluster: string;
  readonly ip: string;
  readonly port: number;
  /** A function is called for each request, because a host generates its token at startup. */
  readonly token?: string | (() => string | undefined);
}

/** The fields of `GET /v1/status` that tests read. */
export interface Status {
  readonly actor: string;
  readonly members: readonly { actor: string; address: string; state: string }[];
  readonly heads: Readonly<Record<string, number>>;
  readonly needs: number;
  readonly fault: string | null;
}

export class ReplicaClient {
  /** Host and cluster, as in `ams-edge1/global`. */
  readonly name: string;
  readonly cluster: string;
  readonly #options: ReplicaClientOptions;

  constructor(options: ReplicaClientOptions) {
    this.name = `${options.host}/${options.cluster}`;
    this.cluster = options.cluster;
    this.#options = options;
  }

  /** Sends a request with a JSON body and returns the response, whatever its status. */
  async request(method: string, path: string, document?: unknown): Promise<TestResponse> {
    const { ip, port, token: source } = this.#options;
    const token = typeof source === "function" ? source() : source;
    const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
    const body = document === undefined ? {} : { body: JSON.stringify(document) };
    return await send(port, path, { ip, method, headers, ...body });
  }

  /** Stores a document and returns the parsed response. Throws if the replica rejects it. */
  async put(path: string, document: unknown): Promise<{ version: unknown }> {
    return JSON.parse(await this.expectOk("PUT", path, document)) as { version: unknown };
  }

  async status(): Promise<Status> {
    return JSON.parse(await this.expectOk("GET", "/v1/status")) as Status;
  }

  /** Runs a query and returns the first column of each row. */
  async queryColumn(sql: string): Promise<unknown[]> {
    const lines = (await this.expectOk("POST", "/v1/queries", sql)).trim().split("\n");
    return lines.flatMap((line) => {
      const { row, error } = JSON.parse(line) as { row?: [number, unknown[]]; error?: string };
      if (error !== undefined) throw new Error(`${this.name}: ${sql} failed: ${error}`);
      return row === undefined ? [] : [row[1][0]];
    });
  }

  /** Sends a request and returns the body of the response. Throws unless the status is 200. */
  async expectOk(method: string, path: string, document?: unknown): Promise<string> {
    const { status, text } = await this.request(method, path, document);
    if (status !== 200) throw new Error(`${this.name}: ${method} ${path}: ${status} ${text}`);
    return text;
  }
}
