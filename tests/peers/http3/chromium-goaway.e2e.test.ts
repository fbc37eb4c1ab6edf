/** Tests how an upgrade or a stop drains the HTTP/3 connection of a client that has Chromium's headers. */
import type { ServerResponse } from "node:http";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { needs } from "../../support/peer-tests.ts";
import { useHttp3Edges } from "./test-edges.ts";

const { start, clientOf } = await useHttp3Edges();
const headers = { "user-agent": "Mozilla/5.0 Chrome/140.0" };
afterEach(() => void vi.useRealTimers());

/** Makes `advance` the only thing that moves the engine's clock. */
function useFakeClock(): void {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "Date"] });
  const offsetMs = performance.now() - Date.now();
  const clock = vi.spyOn(performance, "now").mockImplementation(() => Date.now() + offsetMs);
  onTestFinished(() => clock.mockRestore());
}

/** Starts a drain while one request waits for its response. */
async function drainWithRequest(isUpgrade: boolean) {
  useFakeClock();
  const arrived = Promise.withResolvers<ServerResponse>();
  const { connect, edge } = await start({
    machine: ({ url }, response) =>
      url === "/slow" ? arrived.resolve(response) : void response.end(),
  });
  const connection = await connect("aioquic");
  const slow = await connection.open({ path: "/slow", headers });
  const response = await arrived.promise;
  edge.plane.handleUpdate({ kind: "keepIdle", keepsIdle: isUpgrade });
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

describe.each([
  ["an upgrade", true],
  ["a stop", false],
])("during %s", needs("aioquic"), (_, isUpgrade) => {
  test("a Chromium that stalls is still served when it resumes, and is diverted to TCP", async () => {
    const { connection } = await drainWithRequest(isUpgrade);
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

  test("a quiet Chromium that keeps up gets its GOAWAY without waiting for the time limit", async () => {
    const { connection } = await drainWithRequest(isUpgrade);
    await advance(5_000, () => connection.ping());
    await expect(connection.fetch({ headers })).rejects.toThrow("after receiving GOAWAY");
  });

  test("the response to an earlier request does not advertise HTTP/3", async () => {
    const { slow, response } = await drainWithRequest(isUpgrade);
    response.end();
    expect((await slow.response()).headers).not.toHaveProperty("alt-svc");
  });
});

describe("a stop", needs("aioquic", "quic-go"), () => {
  test("refuses QUIC connections before proxy.drain_wait_ms has passed", async () => {
    const { connect, edge } = await start({ proxy: { drain_wait_ms: 600_000 } });
    await connect("quic-go");
    void edge.plane.drain(600_000);
    await expect(connect("quic-go")).rejects.toThrow("CONNECTION_REFUSED");
  });

  test("does not wait for an idle Chromium that has left the network", async () => {
    useFakeClock();
    const { connect, edge } = await start();
    const connection = await connect("aioquic");
    await connection.fetch({ headers });
    await advance(1_000, () => connection.ping());
    const { pid } = clientOf("aioquic");
    onTestFinished(() => void process.kill(pid, "SIGCONT"));
    process.kill(pid, "SIGSTOP");
    const drained = edge.plane.drain(600_000);
    await sleep(1);
    await advance(2_000, () => sleep(1));
    expect(await drained).toBe(0);
  });
});
