import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { expect, test } from "vitest";
import { BoundListeners } from "./bound-listeners.ts";

test("BoundListeners lists each address that another thread's servers bind once, and notifies a follower", async () => {
  const buffer = new SharedArrayBuffer(4_096);
  const module = JSON.stringify(new URL("bound-listeners.ts", import.meta.url).href);
  const code = `
    import { once } from "node:events";
    import { createServer } from "node:http";
    import { parentPort, workerData } from "node:worker_threads";
    import { BoundListeners } from ${module};
    new BoundListeners(workerData).watchThread();
    const server = createServer();
    await once(server.listen(0, "127.0.0.1"), "listening");
    const { port } = server.address();
    await once(server.close(), "close");
    await once(server.listen(port, "127.0.0.1"), "listening");
    parentPort.postMessage(port);`;
  const url = new URL(`data:text/javascript,${encodeURIComponent(code)}`);
  const bound = new BoundListeners(buffer);
  const [stopping, notified] = [new AbortController(), Promise.withResolvers<void>()];
  const following = bound.follow(0, notified.resolve, stopping.signal);
  const worker = new Worker(url, { workerData: buffer, execArgv: [] });
  const [port] = (await once(worker, "message")) as [number];
  await worker.terminate();
  await notified.promise;
  stopping.abort();
  await following;
  expect([bound.count, bound.list()]).toEqual([1, [{ host: "127.0.0.1", port }]]);
});
