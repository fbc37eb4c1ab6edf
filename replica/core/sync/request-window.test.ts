import { expect, test } from "vitest";
import { ACTOR_A } from "#tests/support/wire-fixtures.ts";
import { ClientSession } from "./client-session.ts";
import { SYNC_CLIENT_WAN } from "./config.ts";
import { RequestWindow } from "./request-window.ts";
import { createSyncQueue } from "./sync-queue.ts";
import type { SyncPeer } from "./peer-choice.ts";

test.each([
  { isPausing: false, idle: 1_000, busy: 1_000 },
  { isPausing: true, idle: 300, busy: 0 },
])(
  "with isStorePausing $isPausing, the window is $idle versions, and $busy while a batch is in the store",
  ({ isPausing, idle, busy }) => {
    const queue = createSyncQueue(SYNC_CLIENT_WAN);
    const session = new ClientSession({ sessionId: 1, peer: {} as SyncPeer, nowMs: 0 });
    const load = { sessions: new Map([[1, session]]), queue, isStorePausing: () => isPausing };
    const window = new RequestWindow(SYNC_CLIENT_WAN, load);
    expect(window.available(session)).toBe(idle);
    queue.add({ kind: "empty", actorId: ACTOR_A, versions: { start: 1, end: 1 }, ts: null });
    const batchId = queue.take()?.batchId ?? 0;
    expect(window.available(session)).toBe(busy);
    queue.finish(batchId);
    expect(window.available(session)).toBe(idle);
  },
);
