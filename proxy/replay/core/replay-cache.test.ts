import { expect, test } from "vitest";
import { ReplayCache } from "./replay-cache.ts";
import { ANYWHERE } from "./replay-header.ts";

const at = (target: string, host = "a.test") => ({ host, target });
const until = (untilMs: number) => ({
  sourceApp: "a",
  target: ANYWHERE,
  untilMs,
  allowsBypass: false,
});

test("the longest prefix counts until its time is over", () => {
  const cache = new ReplayCache();
  cache.add(at("/a/b"), "/*", until(20));
  cache.add(at("/a/b"), "A.test/a/*", until(10));
  expect(cache.find(at("/a/b", "b.test"), 0)).toBeNull();
  expect([9, 10, 20].map((nowMs) => cache.find(at("/a?q"), nowMs)?.untilMs)).toEqual([
    10,
    20,
    undefined,
  ]);
});

test.each(["/b/*", "b.test/a/*", "/a/x", "*", ""])(
  "the pattern %j is not cached for /a/x",
  (pattern) => {
    const cache = new ReplayCache();
    cache.add(at("/a/x"), pattern, until(1));
    expect([at("/a/x"), at("/b/x"), at("/a/x", "b.test")].map((one) => cache.find(one, 0))).toEqual(
      [null, null, null],
    );
  },
);

test.each(["/a/../b", "/a/%2E%2e/b", "/a/%252e%252e/b"])("%s is not under /a/", (path) => {
  const cache = new ReplayCache();
  cache.add(at("/a/"), "/a/*", until(1));
  expect(cache.find(at(path), 0)).toBeNull();
});

test("the oldest entry makes room", () => {
  const cache = new ReplayCache();
  for (let user = 0; user <= 10_000; user += 1) cache.add(at(`/${user}/`), `/${user}/*`, until(1));
  expect(["/0/", "/1/"].map((path) => cache.find(at(path), 0))).toEqual([null, until(1)]);
});
