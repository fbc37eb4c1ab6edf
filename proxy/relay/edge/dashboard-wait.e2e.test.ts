import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import type { HostDial } from "../../upstream/host-dialer.ts";
import { awaitDashboard } from "./dashboard-wait.ts";

test("a connection to the dashboard waits for its socket, unless it is cancelled", async () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-dashboard-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, "d.sock");
  const [dial, cancelledDial, cancelled] = [vi.fn(), vi.fn(), {} as HostDial];
  awaitDashboard(path, cancelled, cancelledDial);
  awaitDashboard(path, {} as HostDial, dial);
  await sleep(50);
  expect(dial).not.toHaveBeenCalled();
  cancelled.cancel?.();
  await using server = createServer((socket) => socket.destroy());
  await once(server.listen(path), "listening");
  await expect.poll(() => dial.mock.calls.length, { timeout: 60_000 }).toBe(1);
  expect(cancelledDial).not.toHaveBeenCalled();
});
