/**
 * Finds the memory that a process may use: the lowest limit of its cgroups and their parents, or the
 * host's total memory. `process.constrainedMemory()` ignores parents, such as a systemd slice or a pod, and
 * knows only the calling process.
 */
import { totalmem } from "node:os";
import { dirname, join, relative } from "node:path";
import { readSystemFile } from "#base/system-facts.ts";

/** A mounted part of a cgroup hierarchy. `root` is the cgroup that appears at `point`. */
interface CgroupMount {
  readonly root: string;
  readonly point: string;
}

/** Returns the memory limit of a process in bytes. `read` returns a file's text, or "" if there is none. */
export function memoryLimitOf(pid: number | "self", read = readSystemFile): number {
  const mountInfo = read("/proc/self/mountinfo");
  const limits = read(`/proc/${pid}/cgroup`)
    .split("\n")
    .flatMap((line) => {
      const [, controllers, cgroup] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
      if (controllers === undefined || cgroup === undefined) return [];
      const isV2 = controllers === "";
      if (!isV2 && !controllers.split(",").includes("memory")) return [];
      const directories = mountsOf(mountInfo, isV2).flatMap((mount) => ancestorsOf(cgroup, mount));
      return directories.flatMap((directory) => limitsIn(directory, isV2, read));
    });
  // The total varies slightly between boots, which must not change the effective config.
  const total = totalmem() - (totalmem() % TOTAL_STEP_BYTES);
  return Math.min(total, ...limits.filter((bytes) => bytes > 0));
}

/** Returns the usual mount point too, because some sandboxes omit it from `mountinfo`. */
function mountsOf(mountInfo: string, isV2: boolean): CgroupMount[] {
  const type = isV2 ? / - cgroup2 / : / - cgroup \S+ \S*\bmemory\b/;
  const listed = mountInfo.split("\n").flatMap((line) => {
    const [root = "/", point = ""] = line.split(" ").slice(3);
    return type.test(line) ? [{ root, point }] : [];
  });
  return [...listed, { root: "/", point: isV2 ? "/sys/fs/cgroup" : "/sys/fs/cgroup/memory" }];
}

/** Returns the directories of a cgroup and of its parents within a mount. */
function ancestorsOf(cgroup: string, { root, point }: CgroupMount): string[] {
  const path = relative(root, cgroup);
  if (path.startsWith("..")) return [];
  const directories = [point];
  for (let rest = path || "."; rest !== "."; rest = dirname(rest))
    directories.push(join(point, rest));
  return directories;
}

/** Returns NaN or 0 for a limit that is not set. */
function limitsIn(directory: string, isV2: boolean, read: (path: string) => string): number[] {
  const textOf = (name: string): string => read(join(directory, name));
  // The kernel throttles a cgroup above `memory.high` so severely that it is as good as a limit.
  if (isV2) return [textOf("memory.max"), textOf("memory.high")].map(Number);
  // The hierarchical limit includes parents that a container cannot see.
  const inherited = /^hierarchical_memory_limit (\d+)/m.exec(textOf("memory.stat"))?.[1];
  return [textOf("memory.limit_in_bytes"), inherited].map(Number);
}

const TOTAL_STEP_BYTES = 16 * 2 ** 20;
