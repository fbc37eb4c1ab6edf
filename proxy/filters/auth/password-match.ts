/** Compares a password with a hash. It blocks its thread for up to a few seconds. */
import { compareSync, hashSync } from "bcryptjs";
import { costOf } from "#model/settings/password-lines.ts";
import { matchesOlderHash } from "./older-hashes.ts";
import type { PasswordJob } from "./password-thread.ts";

export function matchesHash({ password, hash, failureCost }: PasswordJob): boolean {
  if (costOf(hash) === 0) {
    if (matchesOlderHash(password, hash)) return true;
    if (failureCost > 0) hashSync(password, failureCost);
    return false;
  }
  if (compareSync(password, hash)) return true;
  // Each step doubles the work so far, so a mismatch takes equally long for every user of an app.
  for (let cost = costOf(hash); cost < failureCost; cost += 1) hashSync(password, cost);
  return false;
}
