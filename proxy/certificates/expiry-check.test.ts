import { expect, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { listExpiringCertificates, ExpirySurveyor } from "./expiry-check.ts";
import type { RecordReader } from "./record-reader.ts";

function record(notAfterMs: number, notBeforeMs = 0): string {
  return JSON.stringify({
    at: 1,
    leaf: "",
    key: "",
    chain: null,
    notBeforeMs,
    notAfterMs,
  });
}

test("a hostname is a condition while all of its certificates are expiring, expired or not valid yet", async () => {
  const host = new ConditionsFixture();
  const stored = new Map<string, object>([
    ["a.test", { acme: record(900) }],
    ["b.test", { acme: record(Date.now() + 86_400_000) }],
    ["c.test", { acme: "damaged" }],
    ["d.test", { acme: record(Date.now() * 2), uploaded: record(1) }],
    ["e.test", { acme: record(Date.now() * 3, Date.now() * 2) }],
  ]);
  const reader = {
    namesAfter: (after: string) => [...stored.keys()].filter((name) => name > after),
    recordsOfEach: (names: string[]) =>
      names.map((name) => [name, new Map(Object.entries(stored.get(name) ?? {}))]),
    hasHostname: () => true,
  } as unknown as RecordReader;
  listExpiringCertificates(await new ExpirySurveyor(reader).survey(), host.log);
  expect(host.messages()).toEqual([
    "stored certificates have expired: a.test",
    "stored certificates are overdue for renewal: b.test",
    "stored certificates are not valid yet: e.test",
  ]);
  stored.clear();
  listExpiringCertificates(await new ExpirySurveyor(reader).survey(), host.log);
  expect(host.codes()).toEqual([]);
});

test.each([400, 1_600])("among %i certificates, a changed one causes 100 reads", async (count) => {
  const names = Array.from({ length: count }, (_, at) => `${10_000 + at}.test`);
  let [reads, expired] = [0, ""];
  const surveyor = new ExpirySurveyor({
    namesAfter: (after: string, limit: number) =>
      names.filter((name) => name > after).slice(0, limit),
    recordsOfEach(page: string[]) {
      reads += page.length;
      return page.map((name) => [
        name,
        new Map([["uploaded", record(name === expired ? 900 : Date.now() * 2)]]),
      ]);
    },
  } as unknown as RecordReader);
  await surveyor.survey();
  [reads, expired] = [0, "10199.test"];
  surveyor.changed(expired);
  expect(await surveyor.survey()).toEqual({
    counts: { valid: count - 1, expiring: 0, early: 0, expired: 1 },
    examples: { expiring: [], early: [], expired: [expired] },
    firstExpiryMs: 900,
  });
  expect(reads).toBe(100);
});
