/** Entry point of a store thread that blocks forever during one SQL write, for tests that kill it. */
import { workerData } from "node:worker_threads";
import { Store } from "../store.ts";
import { serveStore } from "./store-worker.ts";

const { isReached, hangsAtWrite } = workerData as { isReached: Int32Array; hangsAtWrite: number };
let writes = 0;
// oxlint-disable-next-line typescript/unbound-method -- it is called with the store below.
const { transact } = Store.prototype;
Store.prototype.transact = function hanging(...args) {
  const result = transact.apply(this, args);
  if (++writes < hangsAtWrite) return result;
  Atomics.store(isReached, 0, 1);
  Atomics.wait(isReached, 0, 1);
  return result;
};
// The clock is frozen, so that a slow host cannot end a batch early.
performance.now = () => 0;
serveStore();
