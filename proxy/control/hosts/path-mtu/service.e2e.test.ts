import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { ControlContext } from "../../service.ts";
import { PATH_MTU_SERVICE } from "./service.ts";

test("the path prober keeps running, and retries its socket, while the host lacks its gossip address", async () => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  onTestFinished(() => void vi.useRealTimers());
  const lines: string[] = [];
  const context = {
    resources: new DisposableStack(),
    config: { gossip: { addr: "192.0.2.1:8787", max_mtu: 1_350 } },
    replica: { status: () => ({ members: [{ address: "127.0.0.1:9", state: "alive" }] }) },
    log: createLogger({ level: "debug", nowMs: () => 0, write: (line) => void lines.push(line) }),
  };
  await PATH_MTU_SERVICE.start(context as unknown as ControlContext);
  await vi.advanceTimersByTimeAsync(60_000);
  context.resources.dispose();
  expect(lines.filter((line) => line.includes("EADDRNOTAVAIL")).length).toBeGreaterThan(1);
});
