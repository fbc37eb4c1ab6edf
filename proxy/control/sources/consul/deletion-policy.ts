/**
 * Decides whether to delete a row that is missing from the Consul agent's response.
 *
 * A response with status 200 can be incomplete: the agent omits services that the token may not
 * read, and a reinstalled agent has no services yet. Trusting such a response would remove this
 * host's machines from every replica.
 *
 * | Response | Missing rows are |
 * |---|---|
 * | filtered by ACLs (*) | retained, unless an earlier filtered response contained them |
 * | empty, for an anonymous request | deleted after 600 such rounds |
 * | empty | deleted after 30 such rounds |
 * | anything else | deleted immediately |
 *
 * (*) Consul sends `X-Consul-Results-Filtered-By-ACLs` only to clients with a valid token.
 * "Anonymous" means a request without a token to an agent whose default ACL policy is deny.
 */

/** Indications that a response from the Consul agent may be incomplete. */
export interface ResponseFlags {
  /** True if ACLs removed rows from the response. Consul reports this only for a valid token. */
  readonly isFiltered: boolean;
  /** True if the request had no token and the agent's default ACL policy is deny. */
  readonly isAnonymous: boolean;
}

/** The decision about the rows that were missing in one round. */
export interface MissingRows {
  /** IDs of missing rows that must not be deleted. */
  readonly kept: ReadonlySet<string>;
  /** The reason for retaining rows, or null if none is retained. */
  readonly reason: string | null;
}

export class MissingRowPolicy {
  /** IDs that appeared in a filtered response, which proves that the token may read them. */
  readonly #readable = new Set<string>();
  /** Number of consecutive empty responses. */
  #emptyRounds = 0;

  /** Decides which of the `known` rows to retain after one response, in O(rows). */
  evaluate(
    known: Iterable<string>,
    seen: ReadonlySet<string>,
    { isFiltered, isAnonymous }: ResponseFlags,
  ): MissingRows {
    this.#emptyRounds = seen.size === 0 ? this.#emptyRounds + 1 : 0;
    if (isFiltered) for (const id of seen) this.#readable.add(id);
    else this.#readable.clear();
    const missing = [...known].filter((id) => !seen.has(id));
    const unreadable = isFiltered ? missing.filter((id) => !this.#readable.has(id)) : [];
    if (unreadable.length > 0) return { kept: new Set(unreadable), reason: FILTERED };
    const limit = isAnonymous ? ANONYMOUS_ROUNDS : EMPTY_ROUNDS;
    const isSuspect = missing.length > 0 && seen.size === 0 && this.#emptyRounds <= limit;
    if (!isSuspect) return { kept: new Set(), reason: null };
    return { kept: new Set(missing), reason: isAnonymous ? ANONYMOUS : EMPTY };
  }
}

const FILTERED =
  "the token cannot read all services (X-Consul-Results-Filtered-By-ACLs); grant it" +
  " service:read and node:read";
const ANONYMOUS =
  "the response is empty, and the agent's ACLs may hide everything because consul.token is not set";
const EMPTY = "the response is empty, which can happen just after the agent was reinstalled";
/** 30 seconds at the default poll interval, enough for services to register again. */
const EMPTY_ROUNDS = 30;
/** 10 minutes at the default poll interval, which gives an operator time to see the warning. */
const ANONYMOUS_ROUNDS = 600;
