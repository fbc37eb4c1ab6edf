import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { SyncClientInput } from "../sync/client-types.ts";
import { initialProgress } from "./collection-state.ts";
import { Collection } from "./collection.ts";
import type { Membership } from "./peer-support.ts";

test("a replica that found its sync server on an older horizon syncs again as soon as a peer has followed", () => {
  const sent: SyncClientInput[] = [];
  const collection = new Collection({
    retentionMs: 8_000,
    view: {
      ...initialProgress("new"),
      epoch: 9,
      digest: 9n,
      members: 2,
      purged: 0,
      dropped: 0,
      relatives: [],
    },
    swim: { memberById: () => undefined } as unknown as Membership,
    bookkeeping: new Bookkeeping(),
    prng: createPrng(1),
    stamp: () => 0n,
    isRecovering: () => false,
    isSyncing: () => false,
    sendToClient: (input) => void sent.push(input),
    sendToServer: () => undefined,
    onRejectedChanged: () => undefined,
    emit: () => undefined,
  });
  const stampOf = (epoch: number) => ({ epoch, digest: BigInt(epoch), mode: "new" }) as const;
  expect(collection.admitsServer("peer", stampOf(8), 0)).toBe(false);
  collection.admitsClient("peer", stampOf(8), 1);
  expect(sent).toEqual([]);
  for (const nowMs of [2, 3]) collection.admitsClient("peer", stampOf(9), nowMs);
  expect(sent).toEqual([{ kind: "hint" }]);
});
