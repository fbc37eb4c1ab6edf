import { expect, test, vi } from "vitest";
import { stopWaitingIfLast } from "./last-member.ts";

const LAST = { state: "unconfirmed", rows: ["self", "w"], live: ["w"], removed: ["w"] };

test.each([
  ["its only peer has been removed", {}, true],
  [
    "the removed peer's row and its removal have been deleted",
    { rows: ["self"], live: [], removed: [] },
    true,
  ],
  ["another peer is down", { rows: ["self", "w", "down"] }, false],
  ["a live peer has no row yet", { live: ["new"] }, false],
  ["it has been removed itself", { removed: ["self"] }, false],
  ["its database lacks data", { state: "incomplete" }, false],
])("a host's wait for its first sync, if %s (%j), ends: %s", async (_case, change, isEnded) => {
  const { state, rows, live, removed } = { ...LAST, ...change };
  const acceptLoss = vi.fn<() => Promise<void>>();
  const replica = {
    actorId: "self",
    expectNoPeer: () => undefined,
    completeness: { state, acceptLoss },
    store: { select: async () => rows.map((name) => [name, name]) },
    direct: { members: () => live },
  } as unknown as Parameters<typeof stopWaitingIfLast>[0];
  const removals = removed.map((name) => ({ name, keys: [name], successor: null, expiresAtMs: 1 }));
  await stopWaitingIfLast(replica, removals);
  expect(acceptLoss).toHaveBeenCalledTimes(isEnded ? 1 : 0);
});
