/** Ends a process that has a stuck thread, which would block a normal exit. */
import { DiskState } from "./disk-state.ts";
import { flushProcessLog } from "./log/process-log.ts";

/** Sends SIGKILL to this process, after a limited wait for its crash reports and its last log lines. */
export async function killProcess(): Promise<void> {
  await DiskState.ofProcess()?.reportsWritten();
  await flushProcessLog(FLUSH_LIMIT_MS);
  process.kill(process.pid, "SIGKILL");
}

/** Clients of a stalled process wait this much longer if the log's reader is slow. */
const FLUSH_LIMIT_MS = 500;
