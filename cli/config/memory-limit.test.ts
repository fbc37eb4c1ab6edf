import { totalmem } from "node:os";
import { expect, test } from "vitest";
import { memoryLimitOf } from "./memory-limit.ts";

const V2 = "/sys/fs/cgroup";
const V1 = "/sys/fs/cgroup/memory";
const V1_UNLIMITED = "9223372036854771712\n";

test.each([
  ["a container's cgroup v2", "0::/", { [`${V2}/memory.max`]: "5000\n" }],
  [
    "a parent slice",
    "0::/a.slice/patina.service",
    {
      [`${V2}/a.slice/patina.service/memory.max`]: "max\n",
      [`${V2}/a.slice/memory.max`]: "5000\n",
      [`${V2}/b.slice/memory.max`]: "1000\n",
    },
  ],
  ["memory.high", "0::/a", { [`${V2}/a/memory.max`]: "9000\n", [`${V2}/a/memory.high`]: "5000\n" }],
  [
    "a parent in cgroup v1",
    "5:cpu:/other\n4:memory:/a/b\n0::/",
    {
      [`${V1}/a/b/memory.limit_in_bytes`]: V1_UNLIMITED,
      [`${V1}/a/memory.limit_in_bytes`]: "5000\n",
      [`${V1}/other/memory.limit_in_bytes`]: "1000\n",
    },
  ],
  [
    "a parent in cgroup v1 that the container cannot see",
    "4:memory:/kubepods/pod/container",
    {
      [`${V1}/memory.limit_in_bytes`]: V1_UNLIMITED,
      [`${V1}/memory.stat`]: "cache 1\nhierarchical_memory_limit 5000\n",
    },
  ],
  [
    "a cgroup below the root of an unusual mount",
    "4:cpu,memory:/docker/id/service",
    {
      "/proc/self/mountinfo":
        "40 36 0:36 /docker/id /cg rw shared:1 - cgroup cgroup rw,cpu,memory\n",
      "/cg/service/memory.limit_in_bytes": "5000\n",
    },
  ],
])("memoryLimitOf finds the limit of %s", (_case, cgroup, files) => {
  expect(limitWith({ "/proc/7/cgroup": `${cgroup}\n`, ...files })).toBe(5_000);
});

test("memoryLimitOf returns the total memory if no cgroup has a lower limit", () => {
  const files = { [`${V2}/memory.max`]: "max\n", [`${V1}/memory.limit_in_bytes`]: V1_UNLIMITED };
  expect(limitWith({ "/proc/7/cgroup": "4:memory:/\n0::/\n", ...files })).toBe(limitWith({}));
  expect(Math.floor((totalmem() - limitWith({})) / 2 ** 24)).toBe(0);
});

function limitWith(files: Readonly<Record<string, string | undefined>>): number {
  return memoryLimitOf(7, (path) => files[path] ?? "");
}
