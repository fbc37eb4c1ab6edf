/** Tests the metrics that a real replica exports before its first periodic report. */
import { afterEach, expect, test } from "vitest";
import { removeHosts, startHost } from "./replica-fixture.ts";

afterEach(removeHosts);

// The alert PatinaStoreNotWritable combines the two gauges, and a scrape can read them during a report.
test("a starting replica reports a writable store before it reports any member", async () => {
  const values: number[] = [];
  await startHost("first", {
    beforeJoin: (_, metrics) =>
      values.push(metrics.value("patina_store_writable"), metrics.value("patina_swim_members")),
  });
  expect(values).toEqual([1, 0]);
});
