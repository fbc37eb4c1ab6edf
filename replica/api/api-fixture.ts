/**
 * Test fixture for the HTTP API. It runs the real server on a real store in a temporary directory
 * and provides helpers that send HTTP requests to it.
 */
import { join } from "node:path";
import { request as httpRequest, type IncomingHttpHeaders } from "node:http";
import { createLogger } from "#base/logger.ts";
import { sqlDeadlinePath } from "#scripts/setup/paths.js";
import { readSchemaFolder } from "../database/schema-folder.ts";
import { Bookkeeping } from "../core/bookkeeping/bookkeeping.ts";
import type { LocalCommit } from "../types.ts";
import { QueryThread, type QueryThreadOptions } from "../query/query-thread.ts";
import type { SchemaFile } from "../store/schema/schema-files.ts";
import { StoreClient } from "../store/thread/store-client.ts";
import { StoreFolder } from "../store/store-fixture.ts";
import { startStore, type StoreThread } from "../store/thread/store-thread.ts";
import {
  SubscriptionThread,
  type SubscriptionThreadOptions,
} from "../subscriptions/subscription-thread.ts";
import { ApiServer, type ApiServerOptions } from "./server/api-server.ts";
import type { ApiBackend, Health } from "./api-types.ts";
import { Http2Client, type ClientRequest, type ReadableResponse } from "./server/http2-fixture.ts";
import { createStoreBackend } from "./store-backend.ts";
import { VersionWaiters } from "./routes/version-waiters.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { REPLICA_ROUTES } from "./routes/replica-routes.ts";
import { serviceHandlers, type ServiceParts } from "#proxy/control/handlers-fixture.ts";
import {
  createObjectBackend,
  type ObjectBackend,
} from "#proxy/control/apps/objects/object-backend.ts";

export interface ApiFixtureOptions {
  /** `backend` replaces the backend of both the replica's routes and the object routes. */
  readonly server?: Partial<Omit<ApiServerOptions, "backend">> &
    ServiceParts & { readonly backend?: ApiBackend | ObjectBackend };
  readonly queries?: Partial<QueryThreadOptions>;
  readonly subscriptions?: Partial<SubscriptionThreadOptions>;
  readonly storeThread?: Parameters<typeof startStore>[1];
  readonly health?: Health;
  /** The name of the replica's node. Defaults to `here`. */
  readonly node?: string;
  readonly isProtectedOwner?: () => boolean;
  readonly schemaFiles?: readonly SchemaFile[];
  /** HTTP version that the fixture's requests use. Defaults to 1. */
  readonly httpVersion?: 1 | 2;
}

/** A response with its complete body. */
interface ClientResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

/** A response with its body parsed as JSON. `body` is null if the response has no body. */
interface JsonResponse {
  readonly status: number;
  readonly body: Record<string, unknown> | null;
}

/** A running API server with its store, query thread and subscription thread. */
export class ApiFixture {
  readonly commits: LocalCommit[] = [];
  readonly logLines: string[] = [];
  readonly server: ApiServer;
  readonly queries: QueryThread;
  streams: SubscriptionThread;
  readonly store: StoreClient;
  readonly backend: ApiBackend & ObjectBackend;
  readonly #folder: StoreFolder;
  readonly #thread: StoreThread;
  /** Whether the threads belong to another fixture, which is responsible for stopping them. */
  readonly #isGuest: boolean;
  /** Directory of this fixture's own subscription thread. Null if it uses the default thread. */
  #subscriptionsFolder: string | null = null;
  /** Number of fixtures created by `startSibling` that have their own subscription thread. */
  #guests = 0;
  #port = 0;
  #host = "";
  readonly #httpVersion: 1 | 2;
  #http2: Http2Client | null = null;

  private constructor(parts: {
    folder: StoreFolder;
    thread: StoreThread;
    store: StoreClient;
    queries: QueryThread;
    streams: SubscriptionThread;
    options: ApiFixtureOptions;
    isGuest: boolean;
  }) {
    this.#isGuest = parts.isGuest;
    this.#httpVersion = parts.options.httpVersion ?? 1;
    this.#folder = parts.folder;
    this.#thread = parts.thread;
    this.store = parts.store;
    this.queries = parts.queries;
    this.streams = parts.streams;
    let ticks = 0n;
    const log = createLogger({
      level: "trace",
      write: (line) => void this.logLines.push(line),
      nowMs: () => 0,
    });
    const common = {
      store: parts.store,
      versions: new VersionWaiters({
        bookkeeping: new Bookkeeping(),
        quarantine: { versions: [] },
      }),
      onCommit: (commit: LocalCommit) => void this.commits.push(commit),
      stamp: () => BASE_STAMP + ticks++,
    };
    this.backend = {
      ...createStoreBackend({
        ...common,
        queries: parts.queries,
        streams: { open: (target) => this.streams.open(target) },
        health: () =>
          parts.options.health ?? { gaps: 0, members: 0, p99LagSeconds: null, queueSize: 0 },
        status: () => ({ members: [] }),
      }),
      ...createObjectBackend({
        ...common,
        log,
        settings: APP_SETTINGS,
        awaitEdges: () => Promise.resolve({ isDrained: true, edges: [] }),
        isProtectedOwner: parts.options.isProtectedOwner ?? (() => false),
      }),
    };
    const { server = {} } = parts.options;
    const backend = { ...this.backend, ...server.backend };
    const handlers = serviceHandlers(backend, server);
    this.server = new ApiServer({
      addresses: [{ host: "127.0.0.1", port: 0 }],
      bearerToken: null,
      log,
      ...handlers,
      routes: [...REPLICA_ROUTES, ...handlers.routes],
      ...server,
      backend,
    });
  }

  /** The server's TCP port. */
  get port(): number {
    return this.#port;
  }

  get databasePath(): string {
    return this.#folder.options("here").path;
  }

  /** Starts the store, the threads and the server. */
  static async start(options: ApiFixtureOptions = {}): Promise<ApiFixture> {
    const folder = new StoreFolder();
    const storeOptions = folder.options(options.node ?? "here", {
      schemaFiles: options.schemaFiles ?? readSchemaFolder(join(import.meta.dirname, "../schema")),
    });
    const thread = await startStore(storeOptions, options.storeThread);
    const store = await StoreClient.connect(thread.connect());
    const queries = await QueryThread.start({
      databasePath: storeOptions.path,
      extensionPath: storeOptions.extensionPath,
      deadlinePath: storeOptions.deadlinePath,
      ...options.queries,
    });
    const streams = await startStreams(folder, store, options.subscriptions ?? {});
    const parts = { folder, thread, store, queries, streams, options };
    const fixture = new ApiFixture({ ...parts, isGuest: false });
    await fixture.#listen();
    return fixture;
  }

  /**
   * Starts another server that shares this fixture's store and threads, which are slow to start.
   * Stopping the new server leaves them running. It gets its own subscription thread if
   * `subscriptions` is given.
   */
  async startSibling({
    server = {},
    subscriptions,
    httpVersion = this.#httpVersion,
  }: Pick<
    ApiFixtureOptions,
    "server" | "subscriptions" | "httpVersion"
  > = {}): Promise<ApiFixture> {
    const { store, queries } = this;
    let { streams } = this;
    let folder: string | null = null;
    if (subscriptions !== undefined) {
      this.#guests += 1;
      folder = join(this.#folder.path, `subscriptions-${this.#guests}`);
      streams = await startStreams(this.#folder, store, { folder, ...subscriptions });
    }
    const threads = { folder: this.#folder, thread: this.#thread, store, queries, streams };
    const fixture = new ApiFixture({ ...threads, options: { server, httpVersion }, isGuest: true });
    fixture.#subscriptionsFolder = folder;
    await fixture.#listen();
    return fixture;
  }

  /** Shuts down the subscription thread cleanly and starts a new one. */
  async restartStreams(): Promise<void> {
    const folder = this.#subscriptionsFolder;
    await this.streams.close();
    this.streams = await startStreams(this.#folder, this.store, folder === null ? {} : { folder });
  }

  /** Stops the store thread but leaves the server running. */
  stopStore(): Promise<void> {
    return this.#thread.close();
  }

  /** Opens a streaming response to read line by line. Throws unless the status is 200. */
  async lines(request: ClientRequest): Promise<LineReader> {
    const headers = { "content-type": "application/json", ...request.headers };
    const answer = await this.open({ method: "POST", ...request, headers });
    if (answer.statusCode !== 200) throw new Error(`status ${answer.statusCode}`);
    return new LineReader(answer);
  }

  /** The client connection used for HTTP/2 requests. */
  get http2(): Http2Client {
    this.#http2 ??= new Http2Client(`http://${this.#host}:${this.#port}`);
    return this.#http2;
  }

  /** Sends a request. The caller must read or destroy the response body. */
  open(request: ClientRequest): Promise<ReadableResponse> {
    if (this.#httpVersion === 2) return this.http2.open(request);
    const { method = "GET", path, headers = {}, body } = request;
    return new Promise((resolve, reject) => {
      const sent = httpRequest(
        { host: this.#host, port: this.#port, method, path, headers, agent: false },
        resolve,
      );
      sent.on("error", reject);
      const isWritten = typeof body === "string" || body instanceof Uint8Array;
      sent.end(isWritten ? body : JSON.stringify(body));
    });
  }

  /** Sends a request and reads the complete response. */
  async call(request: ClientRequest): Promise<ClientResponse> {
    const answer = await this.open(request);
    let text = "";
    answer.setEncoding("utf8");
    for await (const part of answer) text += String(part);
    return { status: answer.statusCode ?? 0, headers: answer.headers, text };
  }

  /** Sends `body` as JSON and parses the response body. */
  async json(method: string, path: string, body?: unknown): Promise<JsonResponse> {
    const headers = { "content-type": "application/json" };
    const sent = body === undefined ? {} : { body: JSON.stringify(body) };
    const { status, text } = await this.call({ method, path, headers, ...sent });
    return { status, body: text === "" ? null : (JSON.parse(text) as Record<string, unknown>) };
  }

  /** Runs a query and returns the status and the parsed response lines. */
  async query(body: unknown): Promise<{ status: number; lines: unknown[] }> {
    const headers = { "content-type": "application/json" };
    const sent = { method: "POST", path: "/v1/queries", headers, body: JSON.stringify(body) };
    const { status, text } = await this.call(sent);
    return {
      status,
      lines: text
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line) as unknown),
    };
  }

  /** Stops the server and the threads that this fixture owns, and removes their directory. */
  async stop(): Promise<void> {
    if (this.#isGuest) {
      if (this.#subscriptionsFolder !== null) await this.streams.close();
      return this.server.close();
    }
    await this.streams.close();
    await this.server.close();
    await this.queries.close();
    this.store.close();
    await this.#thread.close();
    this.#folder.remove();
  }

  async #listen(): Promise<void> {
    const [bound] = await this.server.listen();
    this.#host = bound?.address ?? "";
    this.#port = bound?.port ?? 0;
  }
}

/** Reads a response line by line as it arrives. */
export class LineReader {
  readonly answer: ReadableResponse;
  readonly #lines: AsyncGenerator<string>;

  constructor(answer: ReadableResponse) {
    this.answer = answer;
    this.#lines = linesOf(answer);
  }

  /** Returns the next `count` lines, or fewer if the response ends first. */
  async take(count: number): Promise<string[]> {
    const lines: string[] = [];
    while (lines.length < count) {
      const next = await this.#lines.next();
      if (next.done === true) break;
      lines.push(next.value);
    }
    return lines;
  }

  /** Closes the connection. */
  close(): void {
    this.answer.destroy();
  }
}

async function* linesOf(answer: ReadableResponse): AsyncGenerator<string> {
  let rest = "";
  answer.setEncoding("utf8");
  for await (const part of answer) {
    const lines = (rest + String(part)).split("\n");
    rest = lines.pop() ?? "";
    yield* lines;
  }
}

function startStreams(
  folder: StoreFolder,
  store: StoreClient,
  options: Partial<SubscriptionThreadOptions>,
): Promise<SubscriptionThread> {
  return SubscriptionThread.start({
    databasePath: folder.options("here").path,
    deadlinePath: sqlDeadlinePath(),
    folder: join(folder.path, "subscriptions"),
    store,
    onNotice: () => undefined,
    ...options,
  });
}

/** 2025-06-15 as an NTP64 timestamp. */
const BASE_STAMP = 0x684ee18000000000n;
