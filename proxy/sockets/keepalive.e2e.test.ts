/** Reads the kernel's timers of a quiet tunnel's connections. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { afterEach, expect, test } from "vitest";
import { WebSocket, WebSocketServer } from "ws";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("a quiet WebSocket has TCP keepalive towards the client and the machine", async () => {
  const machine = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  stack.defer(() => machine.close());
  await once(machine, "listening");
  const { port } = machine.address() as AddressInfo;
  const proxy = await stack.proxy({ ports: [port] });
  const client = new WebSocket(`ws://127.0.0.1:${proxy.port}/`);
  stack.defer(() => client.terminate());
  await once(client, "open");
  const read = () => [hasKeepalive("local", proxy.port), hasKeepalive("remote", port)];
  await expect.poll(read, { timeout: 60_000 }).toEqual([true, true]);
});

/** In the kernel's table, state 01 is an established connection, and timer 02 is keepalive. */
function hasKeepalive(side: "local" | "remote", port: number): boolean {
  const address = `0100007F:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  const ends = side === "local" ? `${address} \\S+` : address;
  return new RegExp(`${ends} 01 \\S+ 02:`).test(readFileSync("/proc/net/tcp", "utf8"));
}
