/** The entry point of the thread that checks passwords. */
import { getPriority, setPriority } from "node:os";
import { parentPort } from "node:worker_threads";
import { matchesHash } from "./password-match.ts";
import type { PasswordJob } from "./password-thread.ts";

// On Linux, the priority applies only to the calling thread. Proxying then takes precedence over hashing.
setPriority(Math.min(getPriority() + 5, 19));

parentPort?.on("message", (job: PasswordJob) => parentPort?.postMessage(matchesHash(job), []));
