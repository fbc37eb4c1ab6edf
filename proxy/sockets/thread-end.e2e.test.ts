/** Descriptors are of the process: a thread that is ended from outside must not leave its sockets open. */
import { once } from "node:events";
import { connect } from "node:net";
import { Worker } from "node:worker_threads";
import { expect, test } from "vitest";

test("a thread that is ended in a loop without end closes its connections and its listener", async () => {
  const worker = new Worker(new URL("stalling-thread-fixture.ts", import.meta.url));
  const [port] = (await once(worker, "message")) as [number];
  const client = connect(port, "127.0.0.1").resume();
  client.write("stall");
  await once(worker, "message");
  const closed = once(client, "close");
  await worker.terminate();
  await closed;
  const [error] = await once(connect(port, "127.0.0.1"), "error");
  expect(error).toMatchObject({ code: "ECONNREFUSED" });
});
