/** Reports whether a replica's first sync can advance, so that readiness waits only while it does. */
import type { Replica } from "#replica/replica.ts";

/** Reports immediately, and then each change until `synced` resolves. */
export function reportSyncable(
  replica: Pick<Replica, "completeness" | "hasReachedPeer">,
  synced: Promise<void>,
  report: (canSync: boolean) => void,
): void {
  let reported: boolean | undefined;
  const check = (): void => {
    const { isComplete, isStuck } = replica.completeness;
    // The members that a restarted replica has restored are listed as up before any has responded.
    const canSync = isComplete || (replica.hasReachedPeer && !isStuck);
    if (canSync !== reported) report(canSync);
    reported = canSync;
  };
  const timer = setInterval(check, CHECK_MS).unref();
  void synced.then(() => clearInterval(timer));
  check();
}

const CHECK_MS = 250;
