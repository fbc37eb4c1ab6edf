/**
 * Finds out whether this member can pass its writes on. A member need not know that it has been removed, but
 * its peers reject its connections, so its pings get no response.
 */
import { serialTask } from "#base/serial-task.ts";
import type { Replica } from "#replica/replica.ts";
import type { ActorId } from "#replica/types.ts";

/**
 * Returns a function that resolves with true if the member has peers, and none responds to a ping after the
 * call. Concurrent calls share their pings.
 */
export function createCutOffCheck(
  { direct, pings }: Pick<Replica, "direct" | "pings">,
  hasPeers: () => boolean,
): () => Promise<boolean> {
  let responder: ActorId | null = null;
  const probe = serialTask(async () => {
    const live = direct.members();
    const first = Math.floor(Math.random() * live.length);
    const others = [...live.slice(first), ...live.slice(0, first)].slice(0, PEERS_MAX);
    const { promise, resolve } = Promise.withResolvers<ActorId | null>();
    const all = [...new Set([responder ?? [], others].flat())].map(async (peer) => {
      if ((await pings.ping(peer, PING_MS)) !== null) resolve(peer);
    });
    void Promise.all(all).then(() => resolve(null));
    responder = await promise;
  });
  return async () => {
    await probe();
    return responder === null && hasPeers();
  };
}

/** Number of random peers that are pinged in addition to the last one that has responded. */
const PEERS_MAX = 3;
/** Covers a round trip between continents, and one lost packet. */
const PING_MS = 750;
