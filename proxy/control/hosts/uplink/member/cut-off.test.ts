import { expect, test } from "vitest";
import { createCutOffCheck } from "./cut-off.ts";

test.each([
  ["no peer responds", ["a", "b"], true, true],
  ["all peers are down", [], true, true],
  ["one peer responds", ["a", "up"], true, false],
  ["the cluster has no other member", [], false, false],
])(
  "a member is cut off only if it has peers and none responds: %s",
  async (_, live, hasPeers, isCutOff) => {
    const ping = (peer: string) => Promise.resolve(peer === "up" ? "192.0.2.1:8787" : null);
    const replica = { direct: { members: () => live }, pings: { ping } };
    expect(await createCutOffCheck(replica as never, () => hasPeers)()).toBe(isCutOff);
  },
);
