import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { DirectNetwork } from "../../../direct-network-fixture.ts";
import { RelayReach } from "./relay-reach.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Each character is the response of one edge, and a space is an edge that does not respond. */
test.each([
  ["+--", true, 1],
  ["- +", true, 3],
  [" +", true, 2],
  ["---", false, 3],
  ["- -", null, 3],
  [" -", null, 2],
])(
  "with the responses %j, a test returns %s after querying %i edges",
  async (signs, result, count) => {
    const network = new DirectNetwork();
    const edges = signs.split("").map((sign, at) => {
      const direct = network.join(`edge-${at}`);
      direct.listen("relay-reach", (sender, payload) => {
        const response = Buffer.from(payload).toString().replace("?", sign);
        if (sign !== " ") direct.send(sender, "relay-reach", Buffer.from(response));
      });
      return `edge-${at}`;
    });
    const reach = new RelayReach({ direct: network.join("member"), actorId: "member" });
    const isReached = reach.test("192.0.2.1:8790", edges);
    await vi.runAllTimersAsync();
    const queries = network.sent.filter(({ sender }) => sender === "member");
    expect([await isReached, new Set(queries.map(({ target }) => target)).size]).toEqual([
      result,
      count,
    ]);
  },
);
