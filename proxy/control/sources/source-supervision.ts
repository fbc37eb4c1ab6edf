/** Restarts a source's thread when it exits. The source's published objects stay meanwhile. */
import type { EventEmitter } from "node:events";
import type { RestartPolicy } from "../../threads/core/restart-state.ts";
import { SupervisedThread } from "../../threads/supervised-thread.ts";

/**
 * Calls `startThread` immediately, and again with backoff whenever its worker has exited. Returns a
 * function that ends the restarts, after which the caller must stop the current worker.
 */
export function superviseSource(startThread: () => EventEmitter): () => void {
  const start = (): void => {
    startThread().once("exit", () => supervisor.fail(EXIT));
  };
  const supervisor = new SupervisedThread(RESTART_POLICY, { terminate: () => undefined, start });
  supervisor.supervise();
  start();
  return () => supervisor.release();
}

/** Each source reports its thread's error itself, as a problem. */
const EXIT = { loop: "source", cause: "crash", error: null } as const;
/** A new thread reads everything again, so an input that crashes it would otherwise keep a core busy. */
const RESTART_POLICY: RestartPolicy = {
  restartsMax: Infinity,
  windowMs: 600_000,
  backoff: { immediateRestarts: 0, firstMs: 2_000, maxMs: 30_000 },
  deadline: null,
  duringRestart: "ignore",
};
