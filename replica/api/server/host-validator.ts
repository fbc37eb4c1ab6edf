/**
 * Protects an API that has no token from requests sent by malicious web pages. It rejects and logs
 * requests with an unexpected Host or Origin, using the rules in `#base/net/host-check.ts`.
 */
import { type HostRules, refusalOf, type RequestSource } from "#base/net/host-check.ts";
import { isLoopbackHost } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { ApiMessage } from "./http-exchange.ts";
import { HttpProblem } from "./http-problem.ts";
import { API_ERRORS } from "../errors.ts";
import { ownNames, readNameSources } from "./own-names.ts";

interface HostValidatorOptions {
  /** The configured listen address, without its port. */
  readonly host: string;
  readonly allowedHosts: readonly string[];
  readonly isEncrypted: boolean;
  readonly log: Logger;
}

export class HostValidator {
  readonly #rules: HostRules;
  readonly #log: Logger;
  readonly #repeats = new Repeats();
  /** The last accepted request. The next is usually identical, and parsing URLs is slow. */
  #taken: RequestSource | null = null;

  constructor({ host, allowedHosts, isEncrypted, log }: HostValidatorOptions) {
    const isLoopback = isLoopbackHost(host);
    const names = [host.toLowerCase(), ...ownNames(readNameSources(isLoopback))];
    this.#rules = { ownNames: new Set(names), allowedHosts, isLoopback, isEncrypted };
    this.#log = log;
  }

  /** Throws a 403 with the code `API_HOST` or `API_ORIGIN` if the request must be rejected. */
  check({ url = "", headers }: ApiMessage): void {
    // In HTTP/2, `:authority` takes precedence over Host (RFC 9113, section 8.3.1).
    const host = headers[":authority"]?.toString() ?? headers.host;
    const { origin } = headers;
    const taken = this.#taken;
    // A target matters only if it is an absolute URL, which replaces the Host header.
    const target = url.startsWith("/") ? "/" : url;
    if (taken?.target === target && taken.host === host && taken.origin === origin) return;
    const source = { target, host, origin };
    const refusal = refusalOf(source, this.#rules);
    if (refusal === null) {
      this.#taken = source;
      return;
    }
    const found = JSON.stringify(refusal.found.slice(0, SHOWN_MAX));
    const isHost = refusal.kind === "host";
    const code = isHost ? "API_HOST" : "API_ORIGIN";
    const text = isHost
      ? `the API does not accept the host ${found}; add it to api.allowed_hosts to allow it`
      : `the API does not accept requests from the origin ${found}; add its host to` +
        " api.allowed_hosts to allow it";
    const times = this.#repeats.count(performance.now());
    if (times > 0) this.#log.warn?.("api-host-refused", text, { times });
    throw new HttpProblem(API_ERRORS[code].httpStatus, text, {}, code);
  }
}

/** Maximum number of characters quoted in an error message: the length limit of a DNS name. */
const SHOWN_MAX = 253;
