/**
 * Prints what the hosts logged during a test that fails. A failure that occurs only under load may not
 * happen again, and the logs are deleted with the cluster.
 */
import { loadavg } from "node:os";
import { beforeEach } from "vitest";
import { openHosts } from "./host-logs.ts";

/** Maximum number of lines per host, which keeps a log storm from hiding the test results. */
const LINES_MAX = 200;

beforeEach(({ task }) => {
  const firstLines = new Map([...openHosts].map((host) => [host, host.log.length]));
  // This cleanup runs before `onTestFinished` hooks, which may close the cluster.
  return () => {
    if (task.result?.state !== "fail") return;
    for (const host of openHosts) {
      const lines = host.log.slice(firstLines.get(host) ?? 0).slice(-LINES_MAX);
      const heading = `Log of ${host.options.name} in "${task.name}" (load ${loadavg()[0]}):`;
      process.stderr.write(
        `${[heading, ...lines.map((line) => JSON.stringify(line))].join("\n")}\n`,
      );
    }
  };
});
