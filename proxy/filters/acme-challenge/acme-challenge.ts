/**
 * Responds to the HTTP-01 challenges of the platform's own orders (RFC 8555 section 8.3). A request
 * with any other token continues to the app, which may run its own ACME client.
 */
import {
  CONTINUE,
  defineFilter,
  type FilterThread,
  type RequestSlot,
} from "../../exchange/filter.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";

interface Config {
  /** Returns the response to a pending challenge, or null. Never rejects. Absent if ACME is off. */
  readonly findChallenge?:
    | ((hostname: string, token: string) => Promise<string | null>)
    | undefined;
}

export const acmeChallenge = defineFilter({
  name: "ACME challenges",
  settings: {},
  onInvalid: "ignore",
  compile(_settings, { config: { findChallenge } }: FilterThread<Config>) {
    if (findChallenge === undefined) return null;
    return {
      onRequest(request) {
        if (request.method !== "GET" || request.peer.isEdge === true) return CONTINUE;
        const token = CHALLENGE_PATH.exec(request.target)?.[1];
        if (token === undefined || request.isRerouted) return CONTINUE;
        const finished = request.get(LOOKUP);
        if (finished === undefined) {
          const lookup: Lookup = { response: null };
          request.set(LOOKUP, lookup);
          const event = findChallenge(request.host, token).then((text) => (lookup.response = text));
          return request.wait(event, WAIT_MS, PROXY_ERRORS.PROXY_OVERLOAD);
        }
        if (finished.response === null) return CONTINUE;
        const body = Buffer.from(finished.response);
        return request.reply({ status: 200, lines: LINES, body, isForeign: true });
      },
    };
  },
});

interface Lookup {
  response: string | null;
}

const LOOKUP: RequestSlot<Lookup> = { name: "acme-challenge" };
const CHALLENGE_PATH = /^\/\.well-known\/acme-challenge\/([\w-]{1,256})$/;
const LINES = ["content-type: text/plain", "cache-control: no-store"];
/** Longer than the lookup's own timeout, so it expires only if this thread is overloaded. */
const WAIT_MS = 10_000;
