/** Proves control of a hostname to the CA. Every step can be repeated after a failure. */
import { setTimeout as sleep } from "node:timers/promises";
import { AcmeError, unavailable } from "./acme-error.ts";
import { readJson, validationError } from "./ca-problems.ts";
import {
  type AuthorizationResource,
  authorizationSchema,
  challengeSchema,
} from "./ca-resources.ts";
import { pollWhile, read, type Resource, type Session } from "./ca-session.ts";
import type { Challenge, Challenges, ChallengeType } from "./challenges.ts";
import { keyAuthorization } from "./jws.ts";

export interface AuthorizationRequest {
  readonly hostname: string;
  /** The first of these that the CA offers is used. */
  readonly challengeTypes: readonly ChallengeType[];
  readonly challenges: Pick<Challenges, "present">;
  /** True if no validation of the hostname has failed. */
  readonly isFirst: boolean;
  /** Called if the TXT record cannot be created, before the next type is used. */
  onDnsFailure(error: AcmeError): void;
}

/** Resolves when the authorization at `url` is valid. Rejects with `AcmeError`. */
export async function authorize(
  session: Session,
  url: string,
  request: AuthorizationRequest,
): Promise<void> {
  const { hostname, challengeTypes, challenges, isFirst } = request;
  const resource = resourceAt(url);
  const first = await read(session, resource);
  if (first.status === "valid") return;
  if (!isPending(first)) throw failureOf(first);
  const offered = (type: string) => first.challenges.find((one) => one.type === type);
  // An earlier attempt, on this edge or another, may have started a validation already.
  const started = challengeTypes.find((one) => offered(one)?.status === "processing");
  const type = started ?? challengeTypes.find(offered);
  const chosen = type && offered(type);
  if (type === undefined || chosen === undefined) {
    if (first.challenges.length === 0) throw unavailable("the CA did not return any challenge");
    const reason = `the CA does not offer ${challengeTypes.join(" or ")}`;
    throw new AcmeError("hostname-at-ca", "challenges", reason);
  }
  const { token = "" } = chosen;
  if (!TOKEN.test(token)) throw unavailable("the CA returned an invalid challenge token");
  const { client, account } = session;
  const others = challengeTypes.filter((one) => !started && one !== type && offered(one));
  const challenge: Challenge = {
    type,
    hostname,
    token,
    keyAuthorization: keyAuthorization(account.key, token),
    hasFallback: isFirst && others.length > 0,
  };
  // After a failed attempt, step-ca leaves the challenge pending until the client requests another.
  const isStalled = (value: AuthorizationResource): boolean =>
    value.challenges.some(
      (one) => one.type === type && one.status === "pending" && Boolean(one.error?.type),
    );
  const validate = async (): Promise<void> => {
    for (let attempt = 1; ; attempt += 1) {
      if (attempt > 1 || chosen.status === "pending") await start(session, resource, chosen.url);
      const last = await pollWhile(session, resource, (one) => isPending(one) && !isStalled(one));
      if (last.status === "valid") return;
      if (!isPending(last) || !isStalled(last) || attempt === ATTEMPTS_MAX) {
        throw failureOf(last, type);
      }
      const { timeoutMs, signal } = client.options;
      await sleep(timeoutMs / 10, undefined, { signal });
    }
  };
  try {
    await challenges.present(challenge, validate);
  } catch (error) {
    // These causes precede the validation, so the authorization is still pending.
    const isDnsFailure = error instanceof AcmeError && error.failure.cause.startsWith("dns-");
    if (!isDnsFailure || others.length === 0) throw error;
    request.onDnsFailure(error);
    await authorize(session, url, { ...request, challengeTypes: others });
  }
}

/** Returns the error of an authorization that has failed, and otherwise null. */
export async function findFailure(session: Session, url: string): Promise<AcmeError | null> {
  const authorization = await read(session, resourceAt(url));
  return authorization.status === "invalid" ? failureOf(authorization) : null;
}

/** Requests a validation. A CA can reject the request if the validation has started or failed already. */
async function start(
  session: Session,
  resource: Resource<AuthorizationResource>,
  challengeUrl: string,
): Promise<void> {
  try {
    const response = await session.client.post(session.account, challengeUrl, {});
    // A maintenance page can have the status 200, although no validation has started.
    readJson(response, challengeSchema, "challenge");
  } catch (error) {
    if (!(error instanceof AcmeError) || error.failure.isOutage || error.failure.isRateLimit)
      throw error;
    const { status, challenges } = await read(session, resource);
    if (status === "pending" && challenges.every((one) => one.status === "pending")) throw error;
  }
}

function resourceAt(url: string): Resource<AuthorizationResource> {
  return { url, schema: authorizationSchema, what: "authorization" };
}

function isPending({ status }: AuthorizationResource): boolean {
  return status === "pending" || status === "processing";
}

function failureOf(authorization: AuthorizationResource, type = "the validation"): AcmeError {
  const { status, challenges } = authorization;
  // ZeroSSL adds an empty error to challenges that have not failed.
  const failed = challenges.find(({ error }) => error?.type || error?.detail);
  if (failed?.error !== undefined) return validationError(failed, failed.error);
  if (!isPending(authorization)) {
    return validationError({ type }, { type: "", detail: `the authorization is ${status}` });
  }
  const reason = "the CA did not finish the validation in time";
  return new AcmeError("hostname-at-ca", "validation-timeout", reason, { isOutage: true });
}

const TOKEN = /^[\w-]{1,256}$/;
const ATTEMPTS_MAX = 3;
