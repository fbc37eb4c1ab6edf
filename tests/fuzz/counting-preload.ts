/**
 * Preloaded into every thread of an edge that has `countingEnvironment`. Each shared thread sends its
 * steps to every client of its Unix socket.
 */
import { createServer } from "node:net";
import { basename, join } from "node:path";
import { threadId } from "node:worker_threads";
import { startCounting } from "./block-counts.ts";
import { SHARED_THREADS } from "./step-counter.ts";

const entry = process.argv[1] ?? "";
const thread = new Map(Object.entries(SHARED_THREADS)).get(basename(entry));
if (thread !== undefined) {
  const takeSteps = await startCounting();
  const path = join(process.env["PATINA_TEST_STEPS"] ?? "", `${thread}-${process.pid}-${threadId}`);
  createServer((socket) => void takeSteps().then((steps) => socket.end(JSON.stringify(steps))))
    .listen(path)
    .unref();
}
