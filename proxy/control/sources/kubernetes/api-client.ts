/**
 * Sends requests to the Kubernetes API server. The token and the CA are read again for every request.
 *
 * Until a `Retry-After` has passed, similar requests fail with the same error without being sent. Other
 * requests continue, so that a throttled list or status cannot cost the Lease.
 */
import { readFile } from "node:fs/promises";
import { Agent, type Dispatcher, request } from "undici";
import { parseObject } from "#model/settings/setting-values.ts";
import type { KubernetesConfig } from "../../../config/kubernetes-section.ts";

export interface ApiAccess {
  readonly url: string;
  readonly tokenFile: string | undefined;
  readonly caFile: string | undefined;
}

export interface Call {
  readonly method?: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** The body of a `PATCH` is a JSON merge patch. */
  readonly body?: object;
  readonly signal?: AbortSignal;
}

/** The API server has rejected a request, or has ended a watch with an error. */
export class ApiError extends Error {
  readonly status: number;

  constructor(status: number, message: unknown) {
    super(`status ${status}: ${String(message).slice(0, MESSAGE_LENGTH_MAX).trim()}`);
    this.status = status;
  }
}

export function hasStatus(error: unknown, ...statuses: readonly number[]): boolean {
  return error instanceof ApiError && statuses.includes(error.status);
}

/** Returns the configured API server, or else that of this pod. */
export function apiAccessOf({ url, token_file, ca_file }: KubernetesConfig): ApiAccess {
  if (url !== undefined) return { url, tokenFile: token_file, caFile: ca_file };
  // A pod on the host's network may not resolve the cluster's names, so the kubelet's variables come first.
  const {
    KUBERNETES_SERVICE_HOST: name = "kubernetes.default.svc",
    KUBERNETES_SERVICE_PORT: port = "443",
  } = process.env;
  return {
    url: `https://${name.includes(":") ? `[${name}]` : name}:${port}`,
    tokenFile: token_file ?? `${ACCOUNT_DIRECTORY}/token`,
    caFile: ca_file ?? `${ACCOUNT_DIRECTORY}/ca.crt`,
  };
}

export class ApiClient {
  readonly #access: ApiAccess;
  /** The responses with `Retry-After`, by path for reads and by method for writes. */
  readonly #rejections = new Map<string, { readonly error: ApiError; readonly untilMs: number }>();
  #pool: { readonly ca: string | undefined; readonly agent: Agent } | null = null;

  constructor(access: ApiAccess) {
    this.#access = access;
  }

  /** Returns the parsed response. Rejects with an `ApiError` if its status is not 2xx. */
  async call<Response>(path: string, call: Call = {}): Promise<Response> {
    const body = await this.#send(path, call, REQUEST_TIMEOUT_MS);
    return (await body.json()) as Response;
  }

  /** Yields each complete line of a response, parsed as JSON. Rejects if no data arrives for `idleMs`. */
  async *stream<Line>(path: string, signal: AbortSignal, idleMs: number): AsyncGenerator<Line> {
    const body = await this.#send(path, { signal }, idleMs);
    const decoder = new TextDecoder();
    let partial = "";
    for await (const chunk of body as AsyncIterable<Uint8Array>) {
      const lines = decoder.decode(chunk, { stream: true }).split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop() ?? "";
      for (const line of lines) yield JSON.parse(line) as Line;
    }
  }

  async close(): Promise<void> {
    await this.#pool?.agent.destroy();
  }

  async #send(
    path: string,
    { method = "GET", body, signal }: Call,
    bodyTimeout: number,
  ): Promise<Dispatcher.ResponseData["body"]> {
    const { url, tokenFile, caFile } = this.#access;
    const flow = method === "GET" ? path.replace(/\?.*/, "") : method;
    const rejection = this.#rejections.get(flow);
    if (rejection !== undefined && performance.now() < rejection.untilMs) throw rejection.error;
    const [token, ca] = await Promise.all(
      [tokenFile, caFile].map(async (file) => file && (await readFile(file, "utf8")).trim()),
    );
    if (this.#pool === null || this.#pool.ca !== ca) {
      void this.#pool?.agent.close();
      // Keep-alive probes detect a server that has vanished while a watch was idle.
      const connect = { ca, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };
      this.#pool = { ca, agent: new Agent({ connect, allowH2: false }) };
    }
    const response = await request(url.replace(/\/$/, "") + path, {
      method,
      headers: {
        accept: "application/json",
        "content-type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
        "user-agent": "patina",
        ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
      },
      body: body === undefined ? null : JSON.stringify(body),
      dispatcher: this.#pool.agent,
      headersTimeout: REQUEST_TIMEOUT_MS,
      bodyTimeout,
      signal: signal ?? null,
    });
    if (response.statusCode < 300) return response.body;
    const text = await response.body.text();
    const error = new ApiError(response.statusCode, parseObject(text)?.["message"] ?? text);
    // Kubernetes always sends a number of seconds. A 404 or 409 concerns only one object.
    const waitMs = Math.min(Number(response.headers["retry-after"]) * 1_000, RETRY_AFTER_MAX_MS);
    if (waitMs > 0 && (error.status === 429 || error.status >= 500))
      this.#rejections.set(flow, { error, untilMs: performance.now() + waitMs });
    throw error;
  }
}

const ACCOUNT_DIRECTORY = "/var/run/secrets/kubernetes.io/serviceaccount";
/** The API server's own limit for a request is one minute. */
const REQUEST_TIMEOUT_MS = 65_000;
const RETRY_AFTER_MAX_MS = 300_000;
const KEEP_ALIVE_MS = 5_000;
const MESSAGE_LENGTH_MAX = 400;
