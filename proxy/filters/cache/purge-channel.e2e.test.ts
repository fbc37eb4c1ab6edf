import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { expect, onTestFinished, test } from "vitest";
import { PurgeInbox } from "./purge-channel.ts";
import { shareCacheMemory } from "./shared-memory.ts";

test("a poll applies each message from another thread before the event loop delivers it", async () => {
  using _memory = shareCacheMemory();
  const inbox = new PurgeInbox();
  onTestFinished(() => inbox.close());
  const sent = new Int32Array(new SharedArrayBuffer(4));
  const sender = new Worker(SENDER, { eval: true, execArgv: [], workerData: sent });
  onTestFinished(async () => void (await sender.terminate()));
  await once(sender, "message");

  const states = ["suspend", "reset", "suspend"].map((kind, count) => {
    inbox.poll();
    sender.postMessage({ kind }, []);
    Atomics.wait(sent, 0, count, 60_000);
    inbox.poll();
    return inbox.isSuspended;
  });
  expect(states).toEqual([true, false, true]);
});

const SENDER = `
  const { parentPort, workerData: sent } = require("node:worker_threads");
  import(${JSON.stringify(new URL("./purge-channel.ts", import.meta.url))}).then(({ PurgeOutbox }) => {
    const outbox = new PurgeOutbox();
    parentPort.on("message", (message) => {
      outbox.send(message);
      Atomics.add(sent, 0, 1);
      Atomics.notify(sent, 0);
    });
    parentPort.postMessage("ready");
  });`;
