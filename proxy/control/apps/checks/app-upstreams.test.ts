import { setImmediate } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import { AppUpstreams } from "./app-upstreams.ts";

test("a failed probe reloads its app's settings, and a failed or stalled read keeps the earlier ones", async () => {
  const readColumn = vi
    .fn<() => Promise<string>>()
    .mockResolvedValueOnce("")
    .mockResolvedValueOnce('{"upstream_host":"own.test"}')
    .mockRejectedValueOnce(new Error("the store is busy"))
    .mockReturnValue(new Promise(() => undefined));
  const onError = vi.fn<() => void>();
  const apps = new AppUpstreams({ readColumn, defaults: { upstream_host: "all.test" }, onError });
  const hosts = [];
  for (let probe = 0; probe < 4; probe++) {
    hosts.push(await apps.run("a", ({ host = "" }) => Promise.resolve(host)));
    await setImmediate();
  }
  expect(hosts).toEqual(["all.test", "own.test", "own.test", "own.test"]);
  expect([readColumn.mock.calls.length, onError.mock.calls.length]).toEqual([4, 1]);
});
