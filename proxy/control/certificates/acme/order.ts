/**
 * Carries out one ACME order for one hostname: authorization, finalization and download.
 *
 * CAs limit both orders and certificates, so a temporary failure must not discard either. An `Order`
 * retains its URL, its private key and the downloaded chain. Each attempt reads the order's status
 * from the CA and continues from there, which is also correct if only a response was lost.
 */
import type { Account, AcmeClient } from "./acme-client.ts";
import { AcmeError, unavailable } from "./acme-error.ts";
import { type AuthorizationRequest, authorize, findFailure } from "./authorization.ts";
import type { CaResponse } from "./ca-connection.ts";
import { orderError, readJson } from "./ca-problems.ts";
import { type OrderResource, orderSchema } from "./ca-resources.ts";
import { pollWhile, read, type Resource, type Session } from "./ca-session.ts";
import type { OrderFailure } from "./core/types.ts";
import { generateKey } from "./jws.ts";
import { checkIssued, createCsr, type KeyedChain } from "./x509.ts";

export interface OrderRequest extends AuthorizationRequest {
  /** Renewal ID of the certificate that the order replaces. */
  readonly replaces: string | null;
}

export class Order {
  readonly #client: AcmeClient;
  readonly #retryMs: number;
  readonly #key = generateKey();
  #placed: { readonly account: Account; readonly url: string; readonly atMs: number } | null = null;
  /** True once the CSR may have reached the CA. */
  #isFinalized = false;
  #certificateUrl: string | undefined;
  #chain: string | undefined;
  #isAccountReplaced = false;
  #isDead = false;
  #missingSinceMs: number | null = null;
  #validationTimeouts = 0;

  /** `retryMs` is `acme.retry_ms`. */
  constructor(client: AcmeClient, retryMs: number) {
    this.#client = client;
    this.#retryMs = retryMs;
  }

  get state(): OrderFailure["order"] {
    if (this.#placed === null) return "none";
    return this.#isDead || performance.now() - this.#placed.atMs > AGE_MAX_MS
      ? "spent"
      : "resumable";
  }

  /** Returns the certificate. Rejects with `AcmeError`, and can be called again unless `state` is `spent`. */
  async run(request: OrderRequest): Promise<KeyedChain> {
    try {
      this.#chain ??= await this.#obtain(request);
      return { chain: this.#chain, key: this.#key };
    } catch (error) {
      if (error instanceof AcmeError) this.#isDead ||= error.isFinal || !this.#survives(error);
      throw error;
    }
  }

  /** Prevents the order from being resumed. */
  discard(): void {
    this.#isDead = true;
  }

  async #obtain(request: OrderRequest): Promise<string> {
    const client = this.#client;
    // For a resumed order, this only shows whether the CA is reachable at all.
    const current = await client.open();
    const session = { client, account: this.#placed?.account ?? current };
    this.#isAccountReplaced = session.account.url !== current.url;
    this.#certificateUrl ??= await this.#complete(session, request);
    const { body: chain } = await client.post(session.account, this.#certificateUrl, null);
    checkIssued(request.hostname, { chain, key: this.#key });
    return chain;
  }

  /** Advances the order until it is valid, and returns the URL of its certificate. */
  async #complete(session: Session, request: OrderRequest): Promise<string> {
    const { client, account } = session;
    let created: CaResponse | undefined;
    if (this.#placed === null) {
      created = await createOrder(session, request);
      if (created.location === undefined)
        throw unavailable("the CA did not return the order's URL");
      this.#placed = { account, url: created.location, atMs: performance.now() };
    }
    const resource = { url: this.#placed.url, schema: orderSchema, what: "order" };
    let order = created ? readJson(created, orderSchema, "order") : await read(session, resource);
    const { authorizations = [], finalize } = order;
    if (order.status === "pending") {
      for (const url of authorizations) await authorize(session, url, request);
      order = await pollWhile(session, resource, ({ status }) => status === "pending");
    }
    if (order.status === "ready") {
      const url = order.finalize ?? finalize;
      if (url === undefined) throw unavailable("the CA did not return the URL for finalization");
      const csr = await createCsr(request.hostname, this.#key);
      this.#isFinalized = true;
      order = await awaitIssuance(session, resource, await client.post(account, url, { csr }));
    } else if (order.status === "processing") order = await awaitIssuance(session, resource);
    if (order.status === "valid" && order.certificate !== undefined) return order.certificate;
    if (isUnfinished(order)) {
      const reason = "the CA did not finish the order in time";
      throw new AcmeError("hostname-at-ca", "timeout", reason, { isOutage: true });
    }
    // The validation may have failed between two attempts. Only the authorization has its reason.
    const [first] = this.#isFinalized ? [] : authorizations;
    const failure = first === undefined ? null : await findFailure(session, first);
    this.#isDead = true;
    throw (
      failure ?? orderError(order.error ?? { type: "", detail: `the order is ${order.status}` })
    );
  }

  /** Records a failure, and returns whether a later attempt can still complete this order. */
  #survives({ failure: { scope, cause, isOutage, isRateLimit } }: AcmeError): boolean {
    if (this.#placed === null) return true;
    const nowMs = performance.now();
    if (scope === "ca") return isOutage || !this.#isAccountReplaced;
    const isDownloadRejected = this.#certificateUrl !== undefined && !isOutage && !isRateLimit;
    if (cause === "notFound" || (isDownloadRejected && cause !== "unusable")) {
      this.#missingSinceMs ??= nowMs;
      return nowMs - this.#missingSinceMs < MISSING_RETRIES_MAX * this.#retryMs;
    }
    this.#missingSinceMs = null;
    if (cause === "validation-timeout") return (this.#validationTimeouts += 1) < TIMEOUTS_MAX;
    // A new order does not help if the TXT record cannot be created.
    if (isRateLimit || (isOutage && cause.startsWith("dns-"))) return true;
    // A CA that works may keep failing for one order, which is cheap to replace until it is finalized.
    const isStuck = !this.#isFinalized && nowMs - this.#placed.atMs > STUCK_MS;
    return isOutage && !isStuck;
  }
}

async function createOrder(
  { client, account }: Session,
  { hostname, replaces }: OrderRequest,
): Promise<CaResponse> {
  try {
    return await client.newOrder(account, hostname, replaces);
  } catch (error) {
    if (replaces === null || !(error instanceof AcmeError) || !rejectsReplaces(error)) throw error;
    return await client.newOrder(account, hostname, null);
  }
}

/** A CA rejects `replaces` if it does not know the certificate, or another account has ordered it. */
function rejectsReplaces({ failure, message }: AcmeError): boolean {
  if (failure.scope !== "hostname-at-ca") return false;
  // Pebble reports an unknown certificate as an internal error. Any other is an outage, after which
  // the order must still name the certificate, because that exempts it from rate limits.
  if (message.startsWith("serverInternal:")) return /replac|serial/i.test(message);
  return /^(?:malformed|unauthorized):/.test(message);
}

function awaitIssuance(
  session: Session,
  resource: Resource<OrderResource>,
  first?: CaResponse,
): Promise<OrderResource> {
  return pollWhile(session, resource, isUnfinished, first);
}

/** A lagging replica of the CA's database can return an earlier status after finalization. */
function isUnfinished({ status, certificate }: OrderResource): boolean {
  if (status === "valid") return certificate === undefined;
  return status === "pending" || status === "ready" || status === "processing";
}

/** Age at which any order is abandoned. */
const AGE_MAX_MS = 86_400_000;
const STUCK_MS = 3_600_000;
/** Time for which the CA may respond with 404 or reject the download, in multiples of `acme.retry_ms`. */
const MISSING_RETRIES_MAX = 10;
const TIMEOUTS_MAX = 2;
