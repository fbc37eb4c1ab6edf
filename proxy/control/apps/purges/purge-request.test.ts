import { expect, test } from "vitest";
import { readPurgeRequest, withStoredForms } from "./purge-request.ts";

test.each([
  ["https://Shop.Example:8443/a?b=1#top", ["shop.example/a?b=1"]],
  ["HTTP://shop.example.", ["shop.example/"]],
  ["shop.example?q", ["shop.example/?q"]],
  ["shop.example/a?", ["shop.example/a?"]],
  ["shop.example:80/login?next=https://a.example/", ["shop.example/login?next=https://a.example/"]],
  ["http://[0:0::1]:80/a", ["[::1]/a"]],
  [" /a//b ", ["/a//b"]],
  ["//a", ["//a"]],
  ["https://bücher.example/größe 1", ["xn--bcher-kva.example/gr%C3%B6%C3%9Fe%201"]],
  ["/a/../{b}", ["/%7Bb%7D", "/a/../{b}"]],
])("readPurgeRequest converts the URL %s to the cache's form", (url, values) => {
  expect(readPurgeRequest({ urls: [url] })).toEqual(values.map((value) => ["url", value]));
});

test("withStoredForms adds a URL without its ignored parameters", () => {
  const targets = readPurgeRequest({ urls: ["/a?utm_b=1&c", "/d"] });
  const stored = withStoredForms(targets, { cache: { ignore_query: ["utm_*"] } });
  expect(stored.map(([, value]) => value)).toEqual(["/a?utm_b=1&c", "/a?c", "/d"]);
});

test.each([null, {}])("withStoredForms covers every query if the settings are %j", (settings) => {
  const targets = readPurgeRequest({ urls: ["/a?utm_b=1&c", "/d"], tags: ["e?f"] });
  expect(withStoredForms(targets, settings)).toEqual([
    ["url", "/a"],
    ["prefix", "/a?"],
    ["url", "/d"],
    ["tag", "e?f"],
  ]);
});

test("readPurgeRequest purges a very long URL by its beginning", () => {
  const targets = readPurgeRequest({ urls: [`/${"a".repeat(5_000)}`] });
  expect(targets).toEqual([["prefix", `/${"a".repeat(1_023)}`]]);
});

test("readPurgeRequest combines URLs, prefixes and tags, and all supersedes them", () => {
  const body = { urls: ["/a"], prefixes: ["https://a.test/img/"], tags: ["product-1"] };
  expect(readPurgeRequest(body)).toEqual([
    ["url", "/a"],
    ["prefix", "a.test/img/"],
    ["tag", "product-1"],
  ]);
  expect(readPurgeRequest({ ...body, all: true })).toEqual([["all", ""]]);
});

test.each([
  [{}, "expected"],
  [null, "expected"],
  [{ all: false }, "expected"],
  [{ all: "true" }, "expected"],
  [{ url: "/a", all: true }, "expected"],
  [{ urls: Array(60).fill("/a"), tags: Array(60).fill("a") }, "1 to 100"],
  [{ urls: Array(20).fill(`/${"a".repeat(1_000)}`) }, "several requests"],
  [{ urls: [""] }, "urls: found"],
  [{ urls: ["ftp://a.test/"] }, "urls: found"],
  [{ urls: ["https://user@a.test/"] }, "urls: found"],
  [{ urls: ["https://*.a.test/"] }, "without wildcards"],
  [{ prefixes: ["/img/*"] }, "without wildcards"],
  [{ tags: ["a,b"] }, "tags: found"],
  [{ tags: [""] }, "tags: found"],
])("readPurgeRequest rejects an invalid body (%#)", (body, message) => {
  expect(() => readPurgeRequest(body)).toThrow(message);
});
