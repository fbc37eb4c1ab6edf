/** Carries out one ACME order for one hostname: authorization, finalization and download. */
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import type { Account, AcmeClient } from "./acme-client.ts";
import { AcmeError, unavailable } from "./acme-error.ts";
import { type CaResponse, problemSchema, readJson } from "./ca-connection.ts";
import { generateKey, keyAuthorization } from "./jws.ts";
import { checkIssued, createCsr, type KeyedChain } from "./x509.ts";

export type ChallengeType = "http-01" | "tls-alpn-01" | "dns-01";

export interface Challenge {
  readonly type: ChallengeType;
  readonly hostname: string;
  readonly token: string;
  readonly keyAuthorization: string;
}

export interface OrderRequest {
  readonly hostname: string;
  /** The first of these that the CA offers is used. */
  readonly challengeTypes: readonly ChallengeType[];
  /** Renewal ID of the certificate that the order replaces. */
  readonly replaces: string | null;
  /** Makes the challenge's response available to the CA while `validate` runs. */
  readonly present: (challenge: Challenge, validate: () => Promise<void>) => Promise<void>;
}

/** Returns a certificate with a new key. Rejects with `AcmeError`. */
export async function orderCertificate(
  client: AcmeClient,
  request: OrderRequest,
): Promise<KeyedChain> {
  const { hostname } = request;
  const account = await client.open();
  const session = { client, account };
  const created = await createOrder(session, request);
  let order = readJson(created, orderSchema, "order");
  const url = created.location;
  if (url === undefined) throw unavailable("the CA did not return the URL of the order");
  if (order.status === "pending") {
    for (const one of order.authorizations) await authorize(session, one, request);
    order = await pollWhile(session, {
      url,
      schema: orderSchema,
      what: "order",
      status: "pending",
    });
  }
  const key = generateKey();
  if (order.status === "ready") {
    const finalized = await client.post(account, order.finalize, {
      csr: await createCsr(hostname, key),
    });
    order = await pollWhile(
      session,
      { url, schema: orderSchema, what: "order", status: "processing" },
      finalized,
    );
  }
  if (order.status !== "valid" || order.certificate === undefined) {
    const { type, detail } = order.error ?? {
      type: "invalid",
      detail: `the order is ${order.status}`,
    };
    throw new AcmeError("hostname-at-ca", type, `${type}: ${detail}`);
  }
  const issued = { chain: (await client.post(account, order.certificate, null)).body, key };
  checkIssued(hostname, issued);
  return issued;
}

interface Session {
  readonly client: AcmeClient;
  readonly account: Account;
}

async function createOrder(
  { client, account }: Session,
  { hostname, replaces }: OrderRequest,
): Promise<CaResponse> {
  try {
    return await client.newOrder(account, hostname, replaces);
  } catch (error) {
    // A CA rejects `replaces` if it does not know the certificate, or another account has ordered it.
    const isRejected =
      error instanceof AcmeError &&
      /^(?:malformed|unauthorized|serverInternal):/.test(error.message);
    if (replaces === null || !isRejected) throw error;
    return await client.newOrder(account, hostname, null);
  }
}

async function authorize(session: Session, url: string, request: OrderRequest): Promise<void> {
  const { client, account } = session;
  const { hostname, challengeTypes } = request;
  const resource = { url, schema: authorizationSchema, what: "authorization", status: "pending" };
  const first = readJson(await client.post(account, url, null), resource.schema, resource.what);
  if (first.status === "valid") return;
  const offered = (type: string) => first.challenges.find((one) => one.type === type);
  // An edge that failed during this order may have started a validation already.
  const started = challengeTypes.find((one) => offered(one)?.status === "processing");
  const type = started ?? challengeTypes.find(offered);
  const chosen = type && offered(type);
  if (type === undefined || chosen === undefined) {
    throw new AcmeError(
      "hostname-at-ca",
      "challenges",
      `the CA does not offer ${challengeTypes.join(" or ")}`,
    );
  }
  const { token = "" } = chosen;
  if (!TOKEN.test(token)) throw unavailable("the CA returned an invalid challenge token");
  const challenge = {
    type,
    hostname,
    token,
    keyAuthorization: keyAuthorization(account.key, token),
  };
  await request.present(challenge, async () => {
    if (chosen.status === "pending") await client.post(account, chosen.url, {});
    const { status, challenges } = await pollWhile(session, resource);
    if (status === "valid") return;
    const problem = challenges.find(({ error }) => error)?.error;
    const { type: cause, detail } = problem ?? {
      type: "invalid",
      detail: `the authorization is ${status}`,
    };
    // A CAA record can forbid one CA and allow another.
    const scope = cause === "caa" ? "hostname-at-ca" : "hostname";
    throw new AcmeError(
      scope,
      cause,
      `${type} failed: ${cause}: ${detail.replaceAll(token, "TOKEN")}`,
    );
  });
}

/** Requests a resource until it leaves a status. `first` is a response that already describes it. */
async function pollWhile<Value extends { readonly status: string }>(
  { client, account }: Session,
  {
    url,
    schema,
    what,
    status,
  }: { url: string; schema: z.ZodType<Value>; what: string; status: string },
  first?: CaResponse,
): Promise<Value> {
  const { signal, timeoutMs } = client.options;
  const deadlineMs = performance.now() + POLL_TIMEOUTS * timeoutMs;
  let response = first ?? (await client.post(account, url, null));
  for (let delayMs = POLL_FIRST_MS; ; delayMs = Math.min(2 * delayMs, POLL_MAX_MS)) {
    const value = readJson(response, schema, what);
    if (value.status !== status) return value;
    const waitMs = Math.max(delayMs, response.retryAfterMs);
    if (performance.now() + waitMs > deadlineMs) {
      throw new AcmeError(
        "hostname-at-ca",
        "timeout",
        `the CA did not finish the ${what} in time`,
        response.retryAfterMs,
      );
    }
    await sleep(waitMs, undefined, { signal });
    response = await client.post(account, url, null);
  }
}

const orderSchema = z.object({
  status: z.string(),
  authorizations: z.array(z.string()).max(4),
  finalize: z.string(),
  certificate: z.string().optional(),
  error: problemSchema.nullish(),
});

const authorizationSchema = z.object({
  status: z.string(),
  challenges: z
    .array(
      z.object({
        type: z.string(),
        url: z.string(),
        status: z.string(),
        token: z.string().optional(),
        error: problemSchema.nullish(),
      }),
    )
    .default([]),
});

const TOKEN = /^[\w-]{1,256}$/;
const POLL_FIRST_MS = 250;
const POLL_MAX_MS = 5_000;
/** Time allowed for a validation or an issuance, in multiples of the request timeout. */
const POLL_TIMEOUTS = 10;
