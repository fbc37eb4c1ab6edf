import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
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

test("new apps evict the settings of an app that is no longer probed, but not those of one that is", async () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  let host = "old.test";
  const readColumn = (): Promise<string> => Promise.resolve(`{"upstream_host":"${host}"}`);
  const apps = new AppUpstreams({ readColumn, defaults: {}, onError: vi.fn<() => void>() });
  const probe = (app: string) => apps.run(app, (one) => Promise.resolve(one.host ?? ""));
  await probe("deleted");
  for (let hour = 0; hour < 8; hour++) {
    vi.advanceTimersByTime(3_600_000);
    await probe("live");
    await setImmediate();
    await probe(`preview-${hour}`);
  }
  host = "new.test";
  // A probe of a cached app does not wait for the current settings.
  expect([await probe("deleted"), await probe("live")]).toEqual(["new.test", "old.test"]);
});
