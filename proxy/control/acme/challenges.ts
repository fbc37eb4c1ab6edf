/** Holds the challenges of this edge's orders, and finds those of other edges when the CA arrives here. */
import type { Logger } from "#base/logger.ts";
import { runCommand } from "../autostart/run-command.ts";
import type { AcmeConfig } from "../../config/acme-section.ts";
import { AcmeError } from "./acme-error.ts";
import type { Question } from "./edge-link.ts";
import { sha256 } from "./jws.ts";
import type { Challenge } from "./order.ts";
import { createChallengeCertificate, type KeyedChain } from "./x509.ts";

export interface ChallengesOptions {
  readonly config: Pick<AcmeConfig, "dns_command" | "timeout_ms">;
  /** Asks the other edges that may be ordering the hostname's certificate. */
  readonly askEdges: (question: Question) => Promise<string | null>;
  readonly signal: AbortSignal;
  readonly log: Logger;
}

export class Challenges {
  readonly #options: ChallengesOptions;
  readonly #pending = new Map<string, Challenge>();

  constructor(options: ChallengesOptions) {
    this.#options = options;
  }

  /** Makes a challenge's response available while `validate` runs. */
  async present(challenge: Challenge, validate: () => Promise<void>): Promise<void> {
    const isDns = challenge.type === "dns-01";
    this.#pending.set(challenge.hostname, challenge);
    try {
      if (isDns && !(await this.#runHook("present", challenge))) {
        throw new AcmeError(
          "hostname",
          "dns-command",
          "the platform could not create the TXT record",
        );
      }
      await validate();
    } finally {
      this.#pending.delete(challenge.hostname);
      if (isDns) await this.#runHook("cleanup", challenge);
    }
  }

  /** Returns the key authorization if this edge has the challenge that a question is about. */
  answer({ kind, hostname, token }: Question): string | null {
    const challenge = this.#pending.get(hostname);
    const isMatch = challenge?.type === kind && (kind !== "http-01" || challenge.token === token);
    return isMatch ? challenge.keyAuthorization : null;
  }

  async httpResponse(hostname: string, token: string): Promise<string | null> {
    return await this.#find({ kind: "http-01", hostname, token });
  }

  async alpnCertificate(hostname: string): Promise<KeyedChain | null> {
    const found = await this.#find({ kind: "tls-alpn-01", hostname, token: "" });
    return found === null ? null : await createChallengeCertificate(hostname, sha256(found));
  }

  async #find(question: Question): Promise<string | null> {
    return this.answer(question) ?? (await this.#options.askEdges(question));
  }

  /** Runs `acme.dns_command`, and returns whether it succeeded. Its output is for the operator only. */
  async #runHook(
    action: "present" | "cleanup",
    { hostname, keyAuthorization }: Challenge,
  ): Promise<boolean> {
    const { config, signal, log } = this.#options;
    const record = `_acme-challenge.${hostname.replace(/^\*\./, "")}.`;
    const value = sha256(keyAuthorization).toString("base64url");
    const timeout = AbortSignal.timeout(HOOK_TIMEOUTS * config.timeout_ms);
    const failure = await runCommand([...(config.dns_command ?? []), action, record, value], {
      // The record is also removed when the edge is stopping.
      signal: action === "cleanup" ? timeout : AbortSignal.any([signal, timeout]),
      timeoutText: "was stopped before it finished",
    });
    if (failure === null) return true;
    log.warn?.(
      "acme-dns-command-failed",
      `acme.dns_command failed to ${action} ${record}: ${failure}`,
      { hostname },
    );
    return false;
  }
}

/** Time allowed for the command, in multiples of `acme.timeout_ms`. */
const HOOK_TIMEOUTS = 10;
