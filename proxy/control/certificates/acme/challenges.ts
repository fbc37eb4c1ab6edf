/** Holds the challenges of this edge's orders, and finds those of other edges when the CA arrives here. */
import type { AcmeConfig } from "../../../config/acme-section.ts";
import { AcmeError } from "./acme-error.ts";
import type { DnsChallenges } from "./dns/dns-challenges.ts";
import type { Question } from "./edge-link.ts";
import { sha256 } from "./jws.ts";
import { createChallengeCertificate, type KeyedChain } from "./x509.ts";

export type ChallengeType = "http-01" | "tls-alpn-01" | "dns-01";

export interface Challenge {
  readonly type: ChallengeType;
  readonly hostname: string;
  readonly token: string;
  readonly keyAuthorization: string;
  /** True if another type should be used instead of a long wait for DNS. */
  readonly hasFallback?: boolean;
}

interface ChallengesOptions {
  readonly config: Pick<AcmeConfig, "timeout_ms">;
  readonly dns: Pick<DnsChallenges, "add" | "remove">;
  /** Asks the other edges that may be ordering the hostname's certificate. */
  readonly queryEdges: (question: Question) => Promise<string | null>;
  readonly signal: AbortSignal;
}

export class Challenges {
  readonly #options: ChallengesOptions;
  readonly #pending = new Map<string, Challenge>();
  /** Timers that withdraw the challenges of interrupted orders, by hostname. */
  readonly #timers = new Map<string, NodeJS.Timeout>();

  constructor(options: ChallengesOptions) {
    this.#options = options;
    options.signal.addEventListener("abort", () => {
      for (const hostname of this.#timers.keys()) void this.withdraw(hostname);
    });
  }

  /**
   * Makes a challenge's response available while `validate` runs. If an outage interrupts `validate`,
   * the CA may still be validating, so the response stays until the order resumes or a timeout passes.
   */
  async present(challenge: Challenge, validate: () => Promise<void>): Promise<void> {
    const { config, dns, signal } = this.#options;
    const { type, hostname, keyAuthorization, hasFallback } = challenge;
    const before = this.#pending.get(hostname);
    const isPresent = before?.type === type && before.keyAuthorization === keyAuthorization;
    if (isPresent) this.#stopTimer(hostname);
    else await this.withdraw(hostname);
    this.#pending.set(hostname, challenge);
    try {
      if (type === "dns-01" && !isPresent)
        await dns.add(hostname, sha256(keyAuthorization).toString("base64url"), hasFallback);
      await validate();
    } catch (error) {
      // The issuer withdraws the challenge earlier if it does not retain the order.
      if (error instanceof AcmeError && error.failure.scope !== "hostname" && !signal.aborted) {
        const withdraw = (): void => void this.withdraw(hostname);
        this.#timers.set(
          hostname,
          setTimeout(withdraw, LINGER_TIMEOUTS * config.timeout_ms).unref(),
        );
      } else await this.withdraw(hostname);
      throw error;
    }
    await this.withdraw(hostname);
  }

  /** Withdraws the challenge of an order that will not be resumed, or that needs it no longer. */
  async withdraw(hostname: string): Promise<void> {
    const challenge = this.#pending.get(hostname);
    this.#stopTimer(hostname);
    this.#pending.delete(hostname);
    if (challenge?.type === "dns-01") await this.#options.dns.remove(hostname);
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

  #stopTimer(hostname: string): void {
    clearTimeout(this.#timers.get(hostname));
    this.#timers.delete(hostname);
  }

  async #find(question: Question): Promise<string | null> {
    return this.answer(question) ?? (await this.#options.queryEdges(question));
  }
}

/** Time for which an interrupted challenge stays, in multiples of `acme.timeout_ms`. It exceeds the wait between retries. */
const LINGER_TIMEOUTS = 20;
