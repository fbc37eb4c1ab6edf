/** A thread that says its port, and at the first bytes of a client says so and never returns. */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { parentPort } from "node:worker_threads";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { HandleSocket } from "./handle-socket.ts";

const into = Buffer.alloc(100);
const callback = (): never => {
  parentPort?.postMessage("stalled");
  for (;;);
};
const server = createServer();
await once(server.listen(0, "127.0.0.1"), "listening");
const { port } = server.address() as AddressInfo;
TEST_SOCKETS.accept(server, {
  take: (handle) => void new HandleSocket(handle, { buffer: () => into, callback }),
  lost: (errno) => {
    throw new Error(`a connection is lost: ${errno}`);
  },
});
parentPort?.postMessage(port);
