import { MessageChannel } from "node:worker_threads";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { storeError } from "#replica/store/errors.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { TableEndedError } from "./table-client.ts";
import { TableReplacement, type TableThread } from "./table-replacement.ts";

/** A table thread whose `caughtUp` calls are settled by the test. */
class FakeThread implements TableThread {
  readonly current: PromiseWithResolvers<boolean>[] = [];
  readonly #onCaughtUp: () => void;
  isEnding = false;

  constructor(onCaughtUp: () => void) {
    this.#onCaughtUp = onCaughtUp;
  }

  forwardWake(): void {}

  caughtUp(): Promise<boolean> {
    const current = Promise.withResolvers<boolean>();
    this.current.push(current);
    this.#onCaughtUp();
    return current.promise;
  }

  end(): Promise<void> {
    this.isEnding = true;
    return Promise.resolve();
  }

  send = () => undefined;
  follow = () => undefined;
  begin = () => Promise.resolve(null);
  pause = () => Promise.resolve();
  startSaving = () => Promise.resolve();
  followSaves = () => Promise.resolve();
  saveNow = () => Promise.resolve();
  stopSaving = () => Promise.resolve();
  ask = () => Promise.resolve(null);
  stop = () => Promise.resolve();
}

test("if the database closes while a replacement routing table is being built, the new thread continues with the next database", async () => {
  const unattended: boolean[] = [];
  const threads: FakeThread[] = [];
  let crash: (error: unknown) => void = () => undefined;
  const asked = Promise.withResolvers<void>();
  const replacement = new TableReplacement({
    watchdog: { recordCrash: () => undefined, markExited: () => undefined },
    log: createLogger({ level: "error", write: () => undefined, nowMs: () => 0 }),
    start: ({ onCrash }) => {
      crash = onCrash;
      const thread = new FakeThread(() => asked.resolve());
      threads.push(thread);
      return thread;
    },
    quarantine: () => NO_QUARANTINE,
    loadImage: () => null,
    processStallReports: () => Promise.resolve(),
    onUnattended: (isUnattended) => unattended.push(isUnattended),
    onReplaced: () => undefined,
  });
  const connect = () => new MessageChannel().port1;
  replacement.follow(connect);
  crash(new Error("an unexpected row"));
  await asked.promise;
  const next = threads[1];
  await replacement.pause();
  next?.current[0]?.reject(storeError("STORE_CLOSED", "the store is closed"));
  // An unhandled rejection, which would crash the process, would surface before the next event-loop
  // iteration.
  await new Promise((resolve) => setImmediate(resolve));
  replacement.follow(connect);
  next?.current[1]?.resolve(true);
  await new Promise((resolve) => setImmediate(resolve));
  expect(threads).toHaveLength(2);
  expect(unattended).toEqual([true, true, false]);
});

test("a caller that waits for the routing table gets false when the table is stopped", async () => {
  const asked = Promise.withResolvers<void>();
  const thread = new FakeThread(() => asked.resolve());
  const replacement = new TableReplacement({
    watchdog: { recordCrash: () => undefined, markExited: () => undefined },
    log: createLogger({ level: "error", write: () => undefined, nowMs: () => 0 }),
    start: () => thread,
    quarantine: () => NO_QUARANTINE,
    loadImage: () => null,
    processStallReports: () => Promise.resolve(),
    onUnattended: () => undefined,
    onReplaced: () => undefined,
  });
  const caughtUp = replacement.caughtUp({ source: "global" });
  await asked.promise;
  await replacement.stop();
  thread.current[0]?.reject(new TableEndedError("the thread has exited"));
  expect(await caughtUp).toBe(false);
});
