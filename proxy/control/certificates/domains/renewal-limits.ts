/**
 * Limits the renewals that app tokens request for each hostname. A rejected or repeated request is not
 * written and does not count towards the token's quota, so it has no effect on the app's other hostnames.
 */
import { PatinaError } from "#base/errors.ts";
import { DAY_MS } from "#base/text/duration.ts";
import type { HostnameView } from "../../../certificates/certificate-types.ts";
import type { AppGrant } from "../../token-info.ts";
import { countWrite } from "../../apps/tokens/write-quota.ts";
import { AppBudgets } from "../acme/core/app-budgets.ts";

export class RenewalLimits {
  readonly #retries = new AppBudgets(REQUESTS_MAX);
  readonly #replacements = new AppBudgets(REQUESTS_MAX, 7 * DAY_MS);

  /**
   * Counts a request, or throws `TOKEN_RATE`. Returns false if the edges have not acted on the previous
   * request yet, which makes this one redundant. `nowMs` is monotonic.
   */
  admit(token: AppGrant, view: HostnameView, nowMs: number): boolean {
    const { hostname, status, certificates } = view;
    const isFailing = status?.state === "failed" || status?.state === "rate-limited";
    if (view.renewal_requested_at !== null && !isFailing) return false;
    const isReplacement = !isFailing && certificates.some(({ source }) => source === "acme");
    const budget = isReplacement ? this.#replacements : this.#retries;
    budget.prune(nowMs);
    const seconds = Math.ceil(budget.waitMs(hostname, 1, nowMs) / 1_000);
    if (seconds > 0) {
      const limit = isReplacement
        ? `the certificate of ${hostname} can be renewed early ${REQUESTS_MAX} times in a week`
        : `the order for ${hostname} can be retried ${REQUESTS_MAX} times in three hours`;
      const details = { retryAfterSeconds: seconds };
      throw new PatinaError("TOKEN_RATE", `${limit}; retry in about ${seconds} s`, { details });
    }
    countWrite(token, nowMs);
    budget.withdraw(hostname, 1, nowMs);
    return true;
  }
}

/**
 * Let's Encrypt allows one name five certificates in a week and five failed validations in an hour. This
 * leaves two of each to the edges and the operator. Renewals are exempt from its limit for the account.
 */
const REQUESTS_MAX = 3;
