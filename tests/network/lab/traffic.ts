/** Sends requests through an edge to the lab's machines, and checks their responses. */
import { type Outcome, tryRequest } from "../../support/traffic-fixture.ts";
import { type Host, PORTS } from "./host.ts";

export interface RequestOptions {
  /** Default: `web`. */
  readonly app?: string;
  /** Default: `GET`. */
  readonly method?: string;
  readonly bodyBytes?: number;
  /** Time after which the client gives up and closes its connection. */
  readonly timeoutMs?: number;
  /** Instructions for the machine; see `machine-server.ts`. */
  readonly machine?: {
    readonly readAfterMs?: number;
    readonly respondAfterMs?: number;
    readonly hangOn?: string;
  };
}

export interface RequestResult extends Outcome {
  readonly id: string;
  /** Name of the worker host whose machine responded. */
  readonly machine: string | null;
}

/** Sends one request on a new connection. Never rejects. */
export async function sendRequest(
  edge: Pick<Host, "managementIp">,
  options: RequestOptions = {},
): Promise<RequestResult> {
  const { app = "web", method = "GET", bodyBytes = 0, timeoutMs = CLIENT_TIMEOUT_MS } = options;
  const id = String(nextRequestId++);
  const query = Object.entries({ id, ...options.machine }).map((pair) => pair.join("="));
  const request = {
    host: edge.managementIp,
    port: PORTS.http,
    method,
    path: `/?${query.join("&")}`,
    headers: { host: `${app}.test` },
    agent: false,
    signal: AbortSignal.timeout(timeoutMs),
  };
  const { headers, ...outcome } = await tryRequest(request, Buffer.alloc(bodyBytes));
  const isTruncated = Number(headers["x-body-bytes"]) !== bodyBytes;
  const failure = outcome.failure ?? (isTruncated ? "truncated request body" : null);
  return {
    ...outcome,
    id,
    failure,
    machine: failure === null ? String(headers["x-machine"]) : null,
  };
}

/** Counts failed requests, given as results or as reasons. The counts are empty if all succeeded. */
export function countFailures(results: readonly (Outcome | string)[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const result of results) {
    const failure = typeof result === "string" ? result : result.failure;
    if (failure !== null) counts[failure] = (counts[failure] ?? 0) + 1;
  }
  return counts;
}

let nextRequestId = 1;

/** Far above any failover target, and below the edge's own response timeout of 60 s. */
const CLIENT_TIMEOUT_MS = 45_000;
