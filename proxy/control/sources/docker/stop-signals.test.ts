import { expect, test } from "vitest";
import { containerOf } from "./docker-fixture.ts";
import { isStopSignal } from "./stop-signals.ts";

test.each<[string | number | null, number[]]>([
  [null, [2, 9, 15]],
  ["SIGQUIT", [2, 3, 9, 15]],
  ["winch", [2, 9, 15, 28]],
  ["10", [2, 9, 10, 15]],
  [1, [1, 2, 9, 15]],
  ["SIGRTMIN+3", [2, 9, 15, 37]],
])("a container with the stop signal %j is stopped by the signals %j", (StopSignal, numbers) => {
  const container = containerOf("web", { labels: {}, config: { StopSignal } });
  const all = Array.from({ length: 65 }, (_, number) => number);
  expect(all.filter((number) => isStopSignal(String(number), container))).toEqual(numbers);
});
