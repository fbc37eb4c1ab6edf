/** Sends HTTP requests to a CA, with limits on time and size. */
import type { IncomingMessage } from "node:http";
import { errorText } from "#base/errors.ts";
import { createOutboundAgent, transportFor } from "#base/net/outbound.ts";
import { unavailable } from "./acme-error.ts";

export interface CaResponse {
  readonly status: number;
  readonly body: string;
  readonly location: string | undefined;
  readonly nonce: string | undefined;
  /** The value of `Retry-After`, or 0. */
  readonly retryAfterMs: number;
}

export interface CaConnectionOptions {
  readonly directoryUrl: string;
  /** Roots for the CA's HTTPS certificate in PEM format, instead of the default ones. */
  readonly roots: string | undefined;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Returns the response, whatever its status. Redirects are not followed. Throws `AcmeError`. */
export async function send(
  options: CaConnectionOptions,
  method: "GET" | "HEAD" | "POST",
  url: string,
  body?: object,
): Promise<CaResponse> {
  const { protocol, origin } = new URL(options.directoryUrl);
  const target = URL.parse(url);
  if (
    target === null ||
    (target.origin !== origin && (protocol !== "https:" || target.protocol !== "https:"))
  ) {
    throw unavailable("the CA returned a URL that is not a valid HTTPS URL");
  }
  const timeout = AbortSignal.timeout(options.timeoutMs);
  const headers = {
    "user-agent": "patina",
    ...(body && { "content-type": "application/jose+json" }),
  };
  const signal = AbortSignal.any([options.signal, timeout]);
  try {
    const { timeoutMs, roots: ca } = options;
    const agent = createOutboundAgent(target, { timeoutMs, hasOwnCas: ca !== undefined });
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const settings = { method, headers, signal, agent, ca };
      transportFor(target)
        .request(target, settings, resolve)
        .on("error", reject)
        .end(body && JSON.stringify(body));
    });
    const { location } = response.headers;
    return {
      status: response.statusCode ?? 0,
      body: await readBody(response),
      location: location && absolute(location, target),
      nonce: response.headersDistinct["replay-nonce"]?.[0],
      retryAfterMs: retryAfterOf(response),
    };
  } catch (error) {
    const why = timeout.aborted ? `no response within ${options.timeoutMs} ms` : errorText(error);
    throw unavailable(`the request to the CA at ${target.host} failed: ${why}`);
  }
}

/** Compares a date in `Retry-After` with the server's clock, so that a wrong local one cannot prolong the wait. */
export function retryAfterOf({ headers }: Pick<IncomingMessage, "headers">): number {
  return readRetryAfter(headers["retry-after"], Date.parse(headers.date ?? "") || Date.now());
}

/** Returns the wait in milliseconds for a number of seconds or an HTTP date, and otherwise 0. */
export function readRetryAfter(value = "", nowMs: number): number {
  const waitMs = /^\d+(?:\.\d+)?$/.test(value)
    ? Math.ceil(Number(value) * 1_000)
    : Date.parse(value) - nowMs;
  return waitMs > 0 ? Math.min(waitMs, RETRY_AFTER_MAX_MS) : 0;
}

/** An absolute URL stays as it is, because the CA compares an account's URL as a string. */
function absolute(location: string, base: URL): string | undefined {
  return URL.canParse(location) ? location : URL.parse(location, base.href)?.href;
}

export async function readBody(response: IncomingMessage): Promise<string> {
  let body = "";
  for await (const chunk of response.setEncoding("utf8")) {
    body += chunk as string;
    if (body.length > BODY_LENGTH_MAX) throw new Error("the response is too large");
  }
  return body;
}

const BODY_LENGTH_MAX = 262_144;
/** One week, which is the longest period of Let's Encrypt's limits. */
const RETRY_AFTER_MAX_MS = 7 * 86_400_000;
