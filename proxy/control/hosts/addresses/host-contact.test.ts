import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { HostContact } from "./host-contact.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("a dead restricted host is not located, although its busy member responds late", async () => {
  const location = contactWith({ delayMs: 4_000, result: null }).locate("restricted");
  await vi.runAllTimersAsync();
  expect(await location).toBeNull();
});

test.each([
  [true, ""],
  [false, null],
])(
  "without its member's response, a lease counts if the member is up: %s",
  async (isUp, result) => {
    const location = contactWith({ delayMs: 1e6, isUp }).locate("restricted");
    await vi.runAllTimersAsync();
    expect(await location).toBe(result);
  },
);

test.each([true, false])("a join waits for a slow edge if it is up: %s", async (isUp) => {
  let isWaiting = true;
  const contact = contactWith({ delayMs: 4_000, isUp });
  void contact.awaitEdges().then(() => (isWaiting = false));
  await vi.advanceTimersByTimeAsync(3_900);
  expect(isWaiting).toBe(isUp);
  await vi.advanceTimersByTimeAsync(200);
  expect(isWaiting).toBe(false);
});

/** The only peer is an edge that carries one restricted host. */
function contactWith(peer: { delayMs: number; isUp?: boolean; result?: null }): HostContact {
  const { delayMs, isUp = true, result = "" } = peer;
  let receive: (sender: string, payload: Buffer) => void;
  const direct = {
    listen: (_topic: string, listener: typeof receive) => (receive = listener),
    send(target: string, _topic: string, payload: Buffer) {
      const { id } = JSON.parse(String(payload)) as { id: string };
      setTimeout(() => receive(target, Buffer.from(JSON.stringify({ id, result }))), delayMs);
      return true;
    },
  };
  const pings = { ping: () => Promise.resolve(isUp ? "192.0.2.1:8787" : null) };
  const book = { holders: new Map([["restricted", { isUp: true, member: "edge" }]]) };
  return new HostContact({
    replica: { actorId: "self", direct, pings, versions: { head: () => 1 } } as never,
    view: { members: new Map(), edgeActors: new Set(["edge"]), book } as never,
    locateCarried: () => Promise.resolve(null),
  });
}
