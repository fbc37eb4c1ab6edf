import { expect, test } from "vitest";
import { DIRECT_PAYLOAD_BYTES_MAX, type DirectMessages } from "#replica/types.ts";
import { SessionPoll } from "./session-poll.ts";

test("a poll reports each edge's sessions despite a lost query, and distinguishes an edge that is down", async () => {
  const hosts = Array.from({ length: 200 }, (_, at) => `${"h".repeat(60)}${at}`);
  const handlers = new Map<string, Parameters<DirectMessages["listen"]>[1]>();
  let sent = 0;
  const start = (self: string, connected: string[]) =>
    new SessionPoll({
      self,
      listOwn: async () => connected.map((host, at) => ({ host, rttMs: 10_000.123 + at })),
      direct: {
        listen(_topic, handler) {
          handlers.set(self, handler);
          return () => void handlers.delete(self);
        },
        send(target, _topic, payload) {
          expect(payload.length).toBeLessThanOrEqual(DIRECT_PAYLOAD_BYTES_MAX);
          if ((sent += 1) > 1) handlers.get(target)?.(self, payload);
          return handlers.has(target);
        },
      },
    });
  start("b", hosts);
  const all = await start("a", []).collect(
    hosts,
    ["a", "b", "c"].map((name) => [name, name]),
  );
  expect(all).toEqual(
    hosts.map((host, at) => ({
      host,
      sessions: [
        { edge: "a", state: "missing", rtt_ms: null },
        { edge: "b", state: "connected", rtt_ms: 10_000.1 + at },
        { edge: "c", state: "unknown", rtt_ms: null },
      ],
    })),
  );
});
