import { expect, test } from "vitest";
import { outdatedLines } from "./build-status.ts";
import type { HostProcess } from "./host-processes.ts";

const CURRENT = process.versions.node;

test("outdatedLines names the processes whose Node it cannot check", () => {
  expect(linesOf({ supervisor: null, relay: null, activeNode: CURRENT })).toEqual([
    "UNKNOWN  this user cannot check the Node of the host's processes (pid 1, 2); run this command as root",
  ]);
});

test("outdatedLines compares with the active process if that has a newer Node than the command", () => {
  expect(linesOf({ supervisor: CURRENT, relay: "999.0.0", activeNode: "999.0.0" })).toEqual([
    `OUTDATED the supervisor (pid 1) runs Node ${CURRENT} instead of 999.0.0, and patina upgrade cannot` +
      " replace it; run `systemctl restart patina`",
  ]);
});

function linesOf(versions: {
  supervisor: string | null;
  relay: string | null;
  activeNode: string;
}): string[] {
  const processes: HostProcess[] = [
    { pid: 1, role: "supervisor", node: versions.supervisor },
    { pid: 2, role: "relay", node: versions.relay },
  ];
  return outdatedLines(
    { pid: 1, version: "0.8.0", isOutdated: false, processes },
    { activeNode: versions.activeNode, installation: { kind: "systemd", unit: "patina" } },
  );
}
