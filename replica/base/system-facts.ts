/** Reads facts about the host and its processes, which another system or a sandbox may not provide. */
import { readFileSync } from "node:fs";
import { errorCode } from "./errors.ts";

/** Returns the text of a file in `/proc` or `/sys`, or an empty string if it cannot be read. */
export function readSystemFile(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    if (errorCode(error) === "") throw error;
    return "";
  }
}

/** Returns an ID that changes at every boot, or null if the system has none. */
export function readBootId(): string | null {
  return readSystemFile("/proc/sys/kernel/random/boot_id").trim() || null;
}

/** Returns whether a process exists. It is `foreign` if it belongs to another user. */
export function probeProcess(pid: number): "own" | "foreign" | "absent" {
  try {
    // Zero and negative numbers would address process groups.
    return pid > 0 && process.kill(pid, 0) ? "own" : "absent";
  } catch (error) {
    return errorCode(error) === "EPERM" ? "foreign" : "absent";
  }
}
