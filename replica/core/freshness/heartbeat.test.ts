import { expect, test } from "vitest";
import { decodeHeartbeat, encodeHeartbeat, type Heartbeat } from "./heartbeat.ts";

const ANSWER: Heartbeat = { kind: "answer", sentMs: 2 ** 40, head: 7, role: "edge", leaseMs: 900 };

test.each<Heartbeat>([{ kind: "request", sentMs: 5 }, ANSWER, { kind: "leaving" }])(
  "$kind is read back with further bytes behind it, and refused when cut short",
  (heartbeat) => {
    const bytes = encodeHeartbeat(heartbeat);
    expect(decodeHeartbeat(Uint8Array.of(...bytes, 9))).toEqual(heartbeat);
    for (const length of bytes.keys()) expect(decodeHeartbeat(bytes.slice(0, length))).toBeNull();
  },
);

test("an unknown kind or role, and a head beyond 2^53, are refused", () => {
  for (const at of [0, 17, 16]) {
    expect(decodeHeartbeat(encodeHeartbeat(ANSWER).with(at, 255))).toBeNull();
  }
});
