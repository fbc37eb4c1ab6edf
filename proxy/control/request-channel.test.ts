import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { z } from "zod";
import { PatinaError } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { DirectNetwork } from "./direct-network-fixture.ts";
import { evenPauses, RequestChannel } from "./request-channel.ts";
import { jsonTopic } from "./request-topic.ts";

type Request = { id: number; text: string };
type Response = { id: number; result: string };
type Options = Partial<ConstructorParameters<typeof RequestChannel<Request, Response>>[1]>;

const TOPIC = jsonTopic(
  "test",
  z.object({ id: z.int(), text: z.string() }),
  z.object({ id: z.int(), result: z.string() }),
);
const REQUEST = { id: 1, text: "" };
const CALL = { pausesMs: evenPauses(4, 100) };
const isFinal = ({ result }: Response) => result === "yes";

let network: DirectNetwork;

beforeEach(() => {
  vi.useFakeTimers({ now: 0 });
  network = new DirectNetwork();
});
afterEach(() => void vi.useRealTimers());

function start(host: string, options: Options = {}): RequestChannel<Request, Response> {
  return new RequestChannel(TOPIC, { direct: network.join(host), ...options });
}

/** Returns the options of a host that responds with `result` after `delayMs`. */
function responding(result: string, delayMs = 0) {
  const serve = vi.fn(async ({ id }: Request) => {
    if (delayMs > 0) await new Promise((resolve) => setTimeout(resolve, delayMs));
    return [{ id, result }];
  });
  return { serve };
}

/** Runs all timers, and returns the promise's value with the time at which it resolved. */
async function settle<Value>(promise: Promise<Value>): Promise<[Value, number]> {
  const settled = promise.then((value): [Value, number] => [value, Date.now()]);
  await vi.runAllTimersAsync();
  return await settled;
}

function requestTargets(): string[] {
  return network.sent.filter(({ sender }) => sender === "caller").map(({ target }) => target);
}

test("a call without a response is resent after each pause, and times out after the last", async () => {
  const sentAtMs: number[] = [];
  network.isLost = () => sentAtMs.push(Date.now()) > 0;
  start("a", responding("yes"));
  const call = start("caller").call(["a"], REQUEST, { pausesMs: [20, 80, 200] });
  expect(await settle(call)).toEqual([undefined, 300]);
  expect(sentAtMs).toEqual([0, 20, 100]);
});

test("a call survives a lost request and a lost response, and leaves no timer", async () => {
  network.isLost = () => [1, 3].includes(network.sent.length);
  start("a", responding("yes"));
  const call = start("caller").call(["a"], REQUEST, CALL);
  await vi.advanceTimersByTimeAsync(200);
  expect(await call).toEqual({ id: 1, result: "yes" });
  expect(vi.getTimerCount()).toBe(0);
});

test("a call tries the live targets in turn, and continues after a response that is not final", async () => {
  start("a", responding("no"));
  start("b");
  const call = start("caller").call(["down", "a", "gone", "b"], REQUEST, { ...CALL, isFinal });
  expect(await settle(call)).toEqual([undefined, 400]);
  expect(requestTargets().join("")).toMatch(/^(abab|baba)$/);
});

test.each([[[]], [["down"]]])("a call to %j ends without a pause", async (targets) => {
  expect(await settle(start("caller").call(targets, REQUEST, CALL))).toEqual([undefined, 0]);
});

test("a call ignores malformed messages, other keys and hosts to which it was not sent", async () => {
  const [a, other] = [network.join("a"), network.join("other")];
  const call = start("caller").call(["a"], REQUEST, CALL);
  for (const text of ["", "[", '{"id":1}', '{"id":1,"result":1}', '{"id":2,"result":"yes"}'])
    a.send("caller", "test", Buffer.from(text));
  other.send("caller", "test", Buffer.from('{"id":1,"result":"yes"}'));
  expect(await settle(call)).toEqual([undefined, 400]);
});

test("a call with a request for each attempt accepts the late response to an earlier one", async () => {
  start("a", responding("yes", 250));
  let id = 0;
  const call = start("caller").call(["a"], () => ({ id: (id += 1), text: "" }), CALL);
  expect(await settle(call)).toEqual([{ id: 1, result: "yes" }, 250]);
  expect(id).toBe(3);
});

test("concurrent calls with the same key each receive the response", async () => {
  start("a", responding("yes", 50));
  const caller = start("caller");
  const calls = [[10], [100]].map((pausesMs) => caller.call(["a"], REQUEST, { pausesMs }));
  calls.push(caller.call(["a"], REQUEST, CALL));
  const [responses] = await settle(Promise.all(calls));
  expect(responses.map((response) => response?.result)).toEqual([undefined, "yes", "yes"]);
});

test.each(["close", "abort"])("%s ends a call during its pause", async (action) => {
  start("a");
  const [caller, ending] = [start("caller"), new AbortController()];
  setTimeout(() => (action === "close" ? caller.close() : ending.abort()), 150);
  const call = caller.call(["a"], REQUEST, { ...CALL, signal: ending.signal });
  expect(await settle(call)).toEqual([undefined, 150]);
  expect(requestTargets()).toHaveLength(2);
});

test("a closed channel sends no response and starts no call", async () => {
  const a = start("a", responding("yes", 50));
  start("caller").send("a", REQUEST);
  await vi.advanceTimersByTimeAsync(10);
  a.close();
  await settle(a.call(["caller"], REQUEST, CALL));
  expect(network.sent).toHaveLength(1);
});

test("callAll resends only to the targets that have not responded, and ends with the last response", async () => {
  start("a", responding("no"));
  start("b", responding("no", 150));
  const [responses, atMs] = await settle(start("caller").callAll(["a", "b"], REQUEST, CALL));
  expect([[...responses.keys()], atMs, requestTargets()]).toEqual([
    ["a", "b"],
    150,
    ["a", "b", "b"],
  ]);
});

test("callAll ends with a final response, and otherwise waits for a target that is down", async () => {
  start("a", responding("yes", 50));
  start("b", responding("no"));
  const caller = start("caller");
  const callAll = (targets: string[]) => caller.callAll(targets, REQUEST, { ...CALL, isFinal });
  const [final, atMs] = await settle(callAll(["a", "b", "down"]));
  expect([final.size, atMs]).toEqual([2, 50]);
  const [partial, endMs] = await settle(callAll(["b", "down"]));
  expect([partial.size, endMs - atMs]).toEqual([1, 400]);
});

test("an open request receives responses until it is disposed, and onResponse receives all", async () => {
  start("a", responding("yes"));
  const [onResponse, onOpenResponse] = [vi.fn(), vi.fn()];
  const caller = start("caller", { onResponse });
  {
    using open = caller.open(REQUEST, onOpenResponse);
    expect([open.send("a"), open.send("down")]).toEqual([true, false]);
    await vi.advanceTimersByTimeAsync(0);
    open.send("a");
  }
  await vi.advanceTimersByTimeAsync(0);
  expect(onOpenResponse.mock.calls).toEqual([[{ id: 1, result: "yes" }, "a"]]);
  expect(onResponse).toHaveBeenCalledTimes(2);
});

test("a host drops the retries of a request that it is serving, and requests beyond its limit", async () => {
  const { serve } = responding("yes", 50);
  start("a", { serve, servingMax: 2 });
  const caller = start("caller");
  for (const ids of [[1, 1, 2, 3], [1]]) {
    for (const id of ids) caller.send("a", { id, text: "" });
    await vi.advanceTimersByTimeAsync(50);
  }
  expect(serve.mock.calls.map(([{ id }]) => id)).toEqual([1, 2, 1]);
});

test.each(["a", "caller"])(
  "a call times out if %s does not accept the other host",
  async (strict) => {
    start("a", { ...responding("yes"), accept: () => strict !== "a" });
    const caller = start("caller", { accept: () => strict !== "caller" });
    expect(await settle(caller.call(["a"], REQUEST, CALL))).toEqual([undefined, 400]);
  },
);

test("a request whose serving fails is logged, and its retry is served", async () => {
  const lines: string[] = [];
  const log = createLogger({
    level: "debug",
    write: (line) => void lines.push(line),
    nowMs: () => 0,
  });
  const { serve } = responding("yes");
  serve.mockRejectedValueOnce(new PatinaError("EDGE_SILENT", "the table is busy"));
  start("a", { serve, log });
  expect(await settle(start("caller").call(["a"], REQUEST, CALL))).toEqual([
    { id: 1, result: "yes" },
    100,
  ]);
  expect(lines).toEqual([expect.stringContaining("the table is busy")]);
});

test("a request to the host itself is served without the network", async () => {
  const call = start("caller", { self: "caller", ...responding("yes") }).call(
    ["caller"],
    REQUEST,
    CALL,
  );
  expect([await call, network.sent]).toEqual([{ id: 1, result: "yes" }, []]);
});

test("a request that is too long for a datagram times out", async () => {
  start("a", responding("yes"));
  const call = start("caller").call(["a"], { id: 1, text: "x".repeat(1_024) }, CALL);
  expect([await settle(call), network.sent]).toEqual([[undefined, 400], []]);
});
