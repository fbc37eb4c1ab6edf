import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { Traffic } from "./load.ts";

test("Traffic counts in-flight requests as failed in the window in which they were sent", async () => {
  const held: Socket[] = [];
  const server = createServer((socket) => held.push(socket.on("error", () => undefined)));
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  onTestFinished(() => void server.close());
  const { port } = server.address() as { port: number };
  const origin = `http://127.0.0.1:${port}`;
  const traffic = new Traffic({ pop: "pop", origin, host: "hello.demo", ratePerSecond: 200 });
  traffic.start();
  while (held.length < 3) await once(server, "connection");
  const { window } = traffic;
  traffic.startWindow();
  expect([window.sent > 0, window.failed]).toEqual([true, 0]);
  const settled = traffic.settle();
  server.on("connection", (socket) => socket.destroy());
  for (const socket of held) socket.destroy();
  await settled;
  expect(window.failed).toBe(window.sent);
  await traffic.stop();
});
