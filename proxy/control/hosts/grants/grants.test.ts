/** Tests a member's admission of restricted hosts, with one other edge and a store that has no grants. */
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { identityColumn, NO_ADDRESS } from "#model/rows/grants.ts";
import { MEMBERS } from "./grant-view.ts";
import { Grants } from "./grants.ts";

const HOST = { name: "r", region: "ams", pool: null, ip: "192.0.2.7" };

test("a member rejects a new outbound-only host until every member has confirmed its support", async () => {
  const { grants, edge } = memberWith({ isKnown: false });
  const host = { ...HOST, ip: NO_ADDRESS };
  expect(await grants.admit(host)).toMatch(/do not support outbound-only.*: edge-2; set relay/);
  expect(await grants.obstacleTo(HOST)).toBeNull();
  edge.hasRelay = true;
  expect(await grants.obstacleTo(host)).toBeNull();
});

test("a member admits a known outbound-only host although an edge does not support it", async () => {
  const { grants } = memberWith({ isKnown: true });
  expect(await grants.admit({ ...HOST, ip: NO_ADDRESS })).toBeNull();
});

test("a member logs the edges that do not respond after a grant has changed", async () => {
  const { grants, edge, lines } = memberWith({ isKnown: true });
  expect(await grants.findUnresponsiveEdges()).toEqual(["edge-2"]);
  edge.hasRelay = true;
  expect(await grants.findUnresponsiveEdges()).toEqual([]);
  expect(lines).toEqual([expect.stringMatching(/grants-not-enforced.*edge-2/)]);
});

function memberWith({ isKnown }: { readonly isKnown: boolean }) {
  const edge = { hasRelay: false };
  type Handler = (sender: string, payload: Uint8Array) => void;
  const handlers = new Map<string, Handler>();
  const direct = {
    members: () => ["e"],
    listen: (topic: string, handler: Handler) => {
      handlers.set(topic, handler);
      return () => undefined;
    },
    send: (_: string, topic: string) => {
      if (edge.hasRelay) handlers.get(topic)?.("e", Uint8Array.of(1));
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
            isKnown && String(id).endsWith("identity/r")
              ? [[identityColumn({ ...HOST, ip: NO_ADDRESS })]]
              : [],
          ),
  };
  const lines: string[] = [];
  const log = createLogger({
    level: "error",
    nowMs: () => 0,
    write: (line) => void lines.push(line),
  });
  const grants = new Grants({
    replica: { direct, store } as never,
    synced: Promise.resolve(),
    log,
  });
  onTestFinished(() => grants.stop());
  return { grants, edge, lines };
}
