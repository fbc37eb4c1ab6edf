/** Tests how the addon closes a listening socket that another holder keeps open. */
import { once } from "node:events";
import { BoundSocket, connect, type Socket } from "node:net";
import { describe, expect, onTestFinished, test } from "vitest";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import type { SocketHandle } from "./types.ts";

describe.runIf(TEST_SOCKETS.name === "native")("Sockets.refuse", () => {
  test("accepts the connections in the kernel's queue, and refuses later ones", async () => {
    const { port, accepted } = listen("http");
    const clients = Array.from({ length: 50 }, () => dial(port));
    // On loopback, the kernel has now completed the handshakes, but the event loop has not polled.
    await new Promise((resolve) => process.nextTick(resolve));
    expect(accepted).toHaveLength(0);
    await TEST_SOCKETS.refuse?.([], 0);
    expect(accepted).toHaveLength(clients.length);
    await expect(once(dial(port), "connect")).rejects.toMatchObject({ code: "ECONNREFUSED" });
  });

  test("leaves a socket of the service manager open", async () => {
    const { port } = listen("https");
    await TEST_SOCKETS.refuse?.(["https"], 0);
    await expect(once(dial(port), "connect")).resolves.toEqual([]);
  });
});

function listen(name: string): { port: number; accepted: SocketHandle[] } {
  const held = new BoundSocket({ host: "127.0.0.1" });
  const accepted: SocketHandle[] = [];
  const stop = TEST_SOCKETS.acceptShared?.(held.fd(), {
    name,
    onConnection: (handle) => void accepted.push(handle),
    onAcceptError: (errno) => expect.fail(`accept failed with ${errno}`),
  });
  onTestFinished(() => {
    stop?.();
    held.close();
    for (const handle of accepted) handle.close(false);
  });
  return { port: held.address().port, accepted };
}

function dial(port: number): Socket {
  const socket = connect(port, "127.0.0.1");
  onTestFinished(() => void socket.destroy());
  return socket;
}
