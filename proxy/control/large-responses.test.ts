import { randomBytes } from "node:crypto";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { z } from "zod";
import { DirectNetwork } from "./direct-network-fixture.ts";
import { DeflatedTopic } from "./large-responses.ts";
import { evenPauses, RequestChannel } from "./request-channel.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const LIMITS = { name: "test", prefixes: [[1], [2]] as [number[], number[]], partsMax: 4 };
const TOPIC = new DeflatedTopic({ ...LIMITS, schema: z.string(), jsonBytesMax: 10_000 });
const UNCHECKED = new DeflatedTopic({ ...LIMITS, schema: z.unknown(), jsonBytesMax: Infinity });

/** Returns a string that needs three parts. */
const longText = () => randomBytes(2_500).toString("base64");

/** Fetches from a host that responds to each attempt with the next list of parts. */
async function fetchFrom(responses: Uint8Array[][]): Promise<string | undefined> {
  const network = new DirectNetwork();
  const host = new RequestChannel(TOPIC, {
    direct: network.join("host"),
    serve: ({ id }) => (responses.shift() ?? []).map((body) => ({ id, body })),
  });
  const channel = new RequestChannel(TOPIC, { direct: network.join("caller") });
  const value = TOPIC.fetch(channel, ["host"], { pausesMs: evenPauses(3, 100) });
  await vi.runAllTimersAsync();
  host.close();
  return await value;
}

test("a fetch joins parts that are reordered or duplicated", async () => {
  const text = longText();
  const [first, ...rest] = TOPIC.split(text)!;
  expect(rest).toHaveLength(2);
  expect(await fetchFrom([[...rest.toReversed(), ...rest, first!]])).toBe(text);
});

test("a fetch does not join the parts of different attempts", async () => {
  const [lost, complete] = [longText(), longText()];
  const parts = TOPIC.split(lost)!;
  expect(await fetchFrom([parts.slice(1), parts.slice(0, 1), TOPIC.split(complete)!])).toBe(
    complete,
  );
});

test("a fetch ignores a response that is corrupt, invalid or too large", async () => {
  const corrupt = [Uint8Array.of(0, 1, 1, 2, 3)];
  const responses = [corrupt, UNCHECKED.split(1)!, UNCHECKED.split("x".repeat(10_000))!];
  expect(await fetchFrom(responses)).toBeUndefined();
});

test("a value that has too many parts or too much JSON cannot be split", () => {
  expect([TOPIC.split(longText() + longText()), TOPIC.split("x".repeat(10_000))]).toEqual([
    null,
    null,
  ]);
});

test.each(["", "0200000001", "01000000010001", "02000000010101", "02000000010005"])(
  "the part %j is rejected",
  (hex) => expect(TOPIC.response.decode(Buffer.from(hex, "hex"))).toBeUndefined(),
);
