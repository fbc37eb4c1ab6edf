/** Reads and polls the resources of one order, with the account that created the order. */
import { setTimeout as sleep } from "node:timers/promises";
import type { z } from "zod";
import { backoffMs } from "#base/backoff.ts";
import type { Account, AcmeClient } from "./acme-client.ts";
import type { CaResponse } from "./ca-connection.ts";
import { readJson } from "./ca-problems.ts";

export interface Session {
  readonly client: AcmeClient;
  readonly account: Account;
}

export interface Resource<Value> {
  readonly url: string;
  readonly schema: z.ZodType<Value>;
  /** Name of the resource in error messages. */
  readonly what: string;
}

export async function read<Value>(session: Session, resource: Resource<Value>): Promise<Value> {
  const response = await session.client.post(session.account, resource.url, null);
  return readJson(response, resource.schema, resource.what);
}

/**
 * Requests a resource until `isWaiting` returns false or the time limit passes, and returns its last
 * value. `first` is a response that already describes the resource.
 */
export async function pollWhile<Value>(
  { client, account }: Session,
  { url, schema, what }: Resource<Value>,
  isWaiting: (value: Value) => boolean,
  first?: CaResponse,
): Promise<Value> {
  const { signal, timeoutMs } = client.options;
  const deadlineMs = performance.now() + POLL_TIMEOUTS * timeoutMs;
  let response = first ?? (await client.post(account, url, null));
  for (let polls = 0; ; polls += 1) {
    const value = readJson(response, schema, what);
    const leftMs = deadlineMs - performance.now();
    if (!isWaiting(value) || leftMs <= 0) return value;
    // Here, Retry-After only paces the polling (RFC 8555 section 7.5.1). ZeroSSL can send a full day.
    const waitMs = Math.max(
      backoffMs(polls, POLL_BACKOFF),
      Math.min(response.retryAfterMs, timeoutMs),
    );
    await sleep(Math.min(waitMs, leftMs), undefined, { signal });
    response = await client.post(account, url, null);
  }
}

const POLL_BACKOFF = { firstMs: 250, maxMs: 5_000 };
/** Time allowed for a validation or an issuance, in multiples of the request timeout. */
const POLL_TIMEOUTS = 10;
