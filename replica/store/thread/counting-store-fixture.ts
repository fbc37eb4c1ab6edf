/** Entry point of a store thread that counts its messages, commits and SQL statements for a test. */
import { MessagePort, workerData } from "node:worker_threads";
import Database from "better-sqlite3";
import { serveStore } from "./store-worker.ts";

/** The shared counters. */
export type StoreCounters = Readonly<Record<"messages" | "commits" | "statements", Int32Array>>;

const { counters } = workerData as { counters: StoreCounters };
const statement = Object.getPrototypeOf(new Database(":memory:").prepare("SELECT 1")) as object;
for (const name of ["run", "get", "all", "iterate"]) {
  before(statement, name, (self) => {
    Atomics.add(counters.statements, 0, 1);
    if ((self as Database.Statement).source === "COMMIT") Atomics.add(counters.commits, 0, 1);
  });
}
before(MessagePort.prototype, "postMessage", () => Atomics.add(counters.messages, 0, 1));
// Without a clock, neither time slices nor background maintenance depend on the speed of the host.
performance.now = () => 0;
const { setTimeout: setRealTimeout } = globalThis;
Object.assign(globalThis, { setTimeout: () => setRealTimeout(() => undefined, 0) });
serveStore();

function before(prototype: object, name: string, listener: (self: unknown) => unknown): void {
  const original = Reflect.get(prototype, name) as (...args: unknown[]) => unknown;
  Reflect.set(prototype, name, function counted(this: unknown, ...args: unknown[]) {
    listener(this);
    return original.apply(this, args);
  });
}
