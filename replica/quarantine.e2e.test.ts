/** Tests quarantined versions with real replicas on loopback. */
import { afterEach, expect, test } from "vitest";
import { until } from "#tests/support/request-fixture.ts";
import { removeHosts, startHost } from "./replica-fixture.ts";

afterEach(removeHosts);

/** More pairs of writes than the test makes before it times out. */
const PAIRS_MAX = 5_000;

test("a restarted replica rejects a quarantined version that is broadcast while it starts", async () => {
  const peer = await startHost("peer", {});
  const first = await startHost("edge", { bootstrap: [peer.gossip] });
  await peer.ownNode();
  await peer.write("before");
  await first.rowOf("before");
  await first.stop({ leave: false });

  const { actorId } = peer;
  const head = await peer.head(actorId);
  const held = Array.from({ length: PAIRS_MAX }, (_, at) => ({
    actorId,
    version: head + 1 + 2 * at,
  }));
  let pairs = 0;
  const writePair = async (): Promise<void> => {
    pairs += 1;
    await peer.write(`held ${pairs}`);
    await peer.write(`free ${pairs}`);
  };
  const again = await startHost("edge", { address: first.gossip, held, beforeJoin: writePair });
  await until("versions from before and after the join have been merged", async () => {
    await writePair();
    const ids = await again.rowIds();
    return ids.includes("free 1") && ids.includes("free 2");
  });
  expect((await again.rowIds()).filter((id) => id.startsWith("held"))).toEqual([]);
});
