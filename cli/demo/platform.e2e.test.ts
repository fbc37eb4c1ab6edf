import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { HOSTS, MACHINES } from "./inventory.ts";
import { Platform } from "./platform.ts";
import { Tour } from "./tour.ts";

test("a demo that stops during its startup starts no further processes or steps", async () => {
  const folder = mkdtempSync(join(tmpdir(), "patina-demo-"));
  const platform = await Platform.create({
    folder,
    hosts: HOSTS,
    machines: MACHINES,
    onEvent: () => {},
  });
  onTestFinished(() => platform.stop({ keep: false }));
  await platform.stop({ keep: true });
  await expect(platform.startHost(HOSTS[0]!.name)).rejects.toThrow("the demo is stopping");
  await expect(platform.startMachine(MACHINES[0]!.id)).rejects.toThrow("the demo is stopping");

  const listener = { begins: vi.fn(), ended: vi.fn(), phase: vi.fn(), hostReady: vi.fn() };
  const tour = new Tour(platform, listener);
  await tour.stop();
  await tour.run();
  expect(listener.begins).not.toHaveBeenCalled();
});
