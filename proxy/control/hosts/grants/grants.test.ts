/** Tests a member's admission of restricted hosts, with one other edge and a store that has no grants. */
import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { identityColumn, NO_ADDRESS } from "#model/rows/grants.ts";
import { MEMBERS } from "./grant-view.ts";
import { Grants } from "./grants.ts";

const HOST = { name: "r", region: "ams", pool: null, ip: "192.0.2.7" };

test("a member rejects a new restricted host's first connection while an edge is too old", async () => {
  const { grants } = memberWith({ isKnown: false });
  expect(await grants.admit(HOST)).toMatch(/too old.*: edge-2;/);
});

test("a member admits a known restricted host despite an old edge, and reports that edge while it responds to pings and is not upgraded", async () => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  onTestFinished(() => void vi.useRealTimers());
  const { grants, edge } = memberWith({ isKnown: true });
  const warnings: (string | null)[] = [];
  grants.onWarning = (message) => warnings.push(message);
  const poll = async (): Promise<void> => {
    vi.advanceTimersToNextTimer();
    await grants.edges.unconfirmed();
    await setImmediate();
  };
  expect(await grants.admit(HOST)).toBeNull();
  await poll();
  edge.isRunning = true;
  await poll();
  expect(warnings).toEqual([]);
  await poll();
  edge.isUpgraded = true;
  await poll();
  expect(warnings).toEqual([expect.stringContaining("edge-2"), null]);
});

test("an outbound-only host cannot join until a member that already enforces grants also supports it", async () => {
  const { grants, edge } = memberWith({ isKnown: false });
  const host = { ...HOST, ip: NO_ADDRESS };
  Object.assign(edge, { isUpgraded: true, lacks: "outbound-only" });
  expect(await grants.admit(host)).toMatch(/do not support outbound-only.*: edge-2; upgrade/);
  expect(await grants.obstacleTo(HOST)).toBeNull();
  edge.lacks = "";
  expect(await grants.obstacleTo(host)).toBeNull();
});

function memberWith({ isKnown }: { readonly isKnown: boolean }) {
  const edge = { isUpgraded: false, isRunning: false, lacks: "" };
  type Handler = (sender: string, payload: Uint8Array) => void;
  const handlers = new Map<string, Handler>();
  const direct = {
    members: () => ["e"],
    listen: (topic: string, handler: Handler) => {
      handlers.set(topic, handler);
      return () => undefined;
    },
    send: (_: string, topic: string) => {
      if (edge.isUpgraded && topic !== edge.lacks) handlers.get(topic)?.("e", Uint8Array.of(1));
      return true;
    },
  };
  const store = {
    getObject: () => Promise.resolve(null),
    listObjects: () => Promise.resolve([{ id: "edge-2", kind: "edge", actorId: "e" }]),
    watchTable: () => Promise.resolve(null),
    select: (sql: string, [id]: unknown[]) =>
      sql === MEMBERS
        ? Promise.resolve([["edge-2", "", "e"]])
        : Promise.resolve(
            isKnown && String(id).endsWith("identity/r") ? [[identityColumn(HOST)]] : [],
          ),
  };
  const pings = { ping: () => Promise.resolve(edge.isRunning ? "192.0.2.2:8787" : null) };
  const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });
  const grants = new Grants({
    replica: { direct, store, pings } as never,
    synced: Promise.resolve(),
    log,
  });
  onTestFinished(() => grants.stop());
  return { grants, edge };
}
