import { expect, test } from "vitest";
import { RecentHosts } from "./recent-hosts.ts";

test("RecentHosts repeats the latest lookup until the table's hostnames change", () => {
  const recent = new RecentHosts();
  expect(recent.find("a.test", 1)).toBe(0);
  recent.keep("a.test", 7);
  expect(recent.find("a.test", 1)).toBe(7);
  expect(recent.find("a.test", 2)).toBe(0);
});

test("RecentHosts never returns the record of another host that has the same slot", () => {
  const recent = new RecentHosts();
  const hits = [1, 1, 1, 2, 1, 2, 2, 1].map((record) => {
    const host = `a-long-common-prefix.${record}.test`;
    const found = recent.find(host, 1);
    if (found === 0) recent.keep(host, record);
    return found;
  });
  expect(hits).toEqual([0, 1, 1, 0, 0, 0, 2, 0]);
});
