/** Tests how an upgrade drains the HTTP/3 connection of a client that has Chromium's headers. */
import type { ServerResponse } from "node:http";
import { setImmediate } from "node:timers/promises";
import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { needs } from "../support/peer-tests.ts";
import { useHttp3Edges } from "./test-edges.ts";

const { start, clientOf } = await useHttp3Edges();
const headers = { "user-agent": "Mozilla/5.0 Chrome/140.0" };
afterEach(() => void vi.useRealTimers());

/** Starts a drain while one request waits for its response. Only `advance` moves the engine's clock. */
async function drainWithRequest() {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "Date"] });
  const offsetMs = performance.now() - Date.now();
  const clock = vi.spyOn(performance, "now").mockImplementation(() => Date.now() + offsetMs);
  onTestFinished(() => clock.mockRestore());
  const arrived = Promise.withResolvers<ServerResponse>();
  const { connect, edge } = await start({
    machine: ({ url }, response) =>
      url === "/slow" ? arrived.resolve(response) : void response.end(),
  });
  const connection = await connect("aioquic");
  const slow = await connection.open({ path: "/slow", headers });
  const response = await arrived.promise;
  edge.plane.handleUpdate({ kind: "keepIdle", keepsIdle: true });
  void edge.plane.drain(600_000);
  await connection.fetch({ headers });
  return { connection, slow, response };
}

async function advance(ms: number, afterStep: () => Promise<void> = setImmediate): Promise<void> {
  for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 50) {
    vi.advanceTimersByTime(50);
    await afterStep();
  }
}

describe("during an upgrade", needs("aioquic"), () => {
  test("a Chromium that stalls is still served when it resumes, and is diverted to TCP", async () => {
    const { connection } = await drainWithRequest();
    const { pid } = clientOf("aioquic");
    onTestFinished(() => void process.kill(pid, "SIGCONT"));
    process.kill(pid, "SIGSTOP");
    await advance(4_000);
    process.kill(pid, "SIGCONT");
    expect(await connection.fetch({ headers })).toMatchObject({
      status: 200,
      headers: { "alt-svc": "clear" },
    });
  });

  test("an idle Chromium that keeps up gets its GOAWAY without waiting for the time limit", async () => {
    const { connection } = await drainWithRequest();
    await advance(5_000, () => connection.ping());
    await expect(connection.fetch({ headers })).rejects.toThrow("after receiving GOAWAY");
  });

  test("the response to an earlier request does not advertise HTTP/3", async () => {
    const { slow, response } = await drainWithRequest();
    response.end();
    expect((await slow.response()).headers).not.toHaveProperty("alt-svc");
  });
});
