/**
 * Lists the processes of a running host, with the version of Node that each one runs.
 *
 * This module reads /proc instead of querying the processes. An outdated process may be from a release that
 * reports no versions, and a draining process does not listen on the admin socket.
 */
import { closeSync, openSync, readdirSync, readFileSync, readSync, statSync } from "node:fs";

export interface HostProcess {
  readonly pid: number;
  /** `main` is an edge or agent process, which may be active, a standby or draining. */
  readonly role: "supervisor" | "main" | "relay";
  /** Null if this user may not inspect the process, or if its executable names no version. */
  readonly node: string | null;
}

/** Returns a supervisor and the processes that it has started. The list is empty on a system without /proc. */
export function listHostProcesses(supervisorPid: number): HostProcess[] {
  // The two files differ if the launcher runs this command on a copy of the pinned Node.
  const versionByFile = new Map<string, string | null>(
    ["/proc/self/exe", process.execPath].map((path) => [
      unlessUnavailable(() => fileIdOf(path)) ?? "",
      process.versions.node,
    ]),
  );
  const nodeOf = (pid: number): string | null => {
    const file = fileIdOf(`/proc/${pid}/exe`);
    if (!versionByFile.has(file)) versionByFile.set(file, readNodeVersion(`/proc/${pid}/exe`));
    return versionByFile.get(file) ?? null;
  };
  const pids = (unlessUnavailable(() => readdirSync("/proc")) ?? []).map(Number);
  return pids.filter(Number.isInteger).flatMap((pid) => {
    const role = unlessUnavailable(() => roleOf(pid, supervisorPid));
    if (role === null) return [];
    const node = unlessUnavailable(() => nodeOf(pid));
    // A process that has just exited has an empty command line, and must not be reported as unknown.
    const hasExited = node === null && unlessUnavailable(() => roleOf(pid, supervisorPid)) === null;
    return hasExited ? [] : { pid, role, node };
  });
}

/**
 * Finds the version in a Node executable, which contains it in the string `node.js/vX.Y.Z`.
 * Running the file would be simpler, but would let the service's user run a program as the caller.
 */
export function readNodeVersion(path: string): string | null {
  const chunk = Buffer.allocUnsafe(CHUNK_BYTES + OVERLAP_BYTES);
  const fd = openSync(path, "r");
  try {
    for (let position = 0; ; position += CHUNK_BYTES) {
      const length = readSync(fd, chunk, { position });
      if (length === 0) return null;
      const version = VERSION.exec(chunk.toString("latin1", 0, length))?.[1];
      if (version !== undefined) return version;
    }
  } finally {
    closeSync(fd);
  }
}

function roleOf(pid: number, supervisorPid: number): HostProcess["role"] | null {
  if (pid === supervisorPid) return "supervisor";
  if (!readFileSync(`/proc/${pid}/status`, "utf8").includes(`\nPPid:\t${supervisorPid}\n`))
    return null;
  const entry = /\/(edge|relay)-main\.[jt]s\0/.exec(readFileSync(`/proc/${pid}/cmdline`, "utf8"));
  if (entry === null) return null;
  return entry[1] === "relay" ? "relay" : "main";
}

/** Identifies a process's executable, even if the file has been deleted or replaced. */
function fileIdOf(path: string): string {
  const { dev, ino } = statSync(path, { bigint: true });
  return `${dev} ${ino}`;
}

/** Returns null if `read` fails because a process has exited or is hidden from this user. */
function unlessUnavailable<T>(read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    if (UNAVAILABLE.has((error as NodeJS.ErrnoException).code ?? "")) return null;
    throw error;
  }
}

const UNAVAILABLE = new Set(["ENOENT", "ESRCH", "EACCES", "EPERM"]);
/** The terminator prevents a match of a version that the end of a chunk has truncated. */
const VERSION = /node\.js\/v(\d+\.\d+\.\d+)[^\d]/;
const CHUNK_BYTES = 1 << 20;
/** Longer than any match of `VERSION`. */
const OVERLAP_BYTES = 32;
