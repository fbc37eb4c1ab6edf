import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, expect, test } from "vitest";
import { DirectoryListing, type ListingDepth } from "./directory-listing.ts";
import { listDocumentFiles } from "./document-directory.ts";
import { QuietPeriods } from "./quiet-periods.ts";
import { pollIntervalMs } from "./scan-loop.ts";

let parent: string;
let listing: DirectoryListing;
const at = (name: string): string => join(parent, name);
const append = (name: string): void => fs.appendFileSync(at(name), "x");
const relink = (target: string, name: string): void => {
  fs.symlinkSync(target, at("new-link"));
  fs.renameSync(at("new-link"), at(name));
};

beforeEach(() => {
  parent = fs.mkdtempSync(join(tmpdir(), "patina-listing-"));
  for (const name of ["one/team", "two", "outside", "other"])
    fs.mkdirSync(at(name), { recursive: true });
  for (const name of [
    "one/a.yaml",
    "one/team/b.yaml",
    "two/c.yaml",
    "outside/d.yaml",
    "other/d.yaml",
    "hard.yaml",
  ])
    append(name);
  relink("one", "root");
  relink("outside", "release");
  relink("../release/d.yaml", "one/linked.yaml");
  fs.linkSync(at("hard.yaml"), at("one/hard.yaml"));
  listing = new DirectoryListing(at("root"));
  listing.watch(() => undefined);
  listing.update("complete");
  return () => {
    listing.close();
    fs.rmSync(parent, { recursive: true });
  };
});

test.each<[string, ListingDepth, () => void]>([
  ["a write", "notified", () => append("one/team/b.yaml")],
  ["a deletion", "notified", () => fs.rmSync(at("one/a.yaml"))],
  ["a rename", "notified", () => fs.renameSync(at("one/a.yaml"), at("one/team/e.yaml"))],
  ["a new directory", "notified", () => fs.renameSync(at("two"), at("one/two"))],
  ["a deleted directory", "notified", () => fs.rmSync(at("one/team"), { recursive: true })],
  ["a write to a link's target", "notified", () => append("outside/d.yaml")],
  ["a write through a hard link", "notified", () => append("hard.yaml")],
  ["a new target of the root", "polled", () => relink("two", "root")],
  ["a new target of a link outside the root", "polled", () => relink("other", "release")],
  [
    "more changes than the kernel reports",
    "notified",
    () => {
      for (let count = 0; count < 8_500; count += 1)
        for (const name of ["one/a.yaml", "one/team/b.yaml"]) append(name);
      append("one/last.yaml");
    },
  ],
])("%s reaches the listing with the depth %s", async (_, depth, change) => {
  change();
  await expectCurrent(depth);
});

test("a directory that is deleted and created again is still watched", async () => {
  fs.rmSync(at("one/team"), { recursive: true });
  fs.mkdirSync(at("one/team"));
  await expectCurrent("notified");
  append("one/team/new.yaml");
  await expectCurrent("notified");
});

test("a write to one file, and a poll without a change, read no directory", async () => {
  const { files } = listing;
  append("one/a.yaml");
  await expectCurrent("notified");
  expect(listing.update("polled")).toBe(false);
  // A complete listing replaces the map.
  expect(listing.files).toBe(files);
});

test("a file's state counts only after it has been quiet, whatever other files do", () => {
  const quiet = new QuietPeriods();
  const scan = (nowMs: number, ...states: string[]) => {
    quiet.begin(nowMs, 200);
    return states.map((state, index) => quiet.hasLasted(`file${index}`, state));
  };
  expect([scan(0, "a", "a"), scan(199, "a", "b"), scan(200, "a", "b"), quiet.dueMs]).toEqual([
    [false, false],
    [false, false],
    [true, false],
    399,
  ]);
});

test.each([
  [1, 1_000],
  [20, 5_000],
  [500, 10_000],
])("a poll that uses %i ms of CPU time is repeated after %i ms", (cpuMs, intervalMs) => {
  expect(pollIntervalMs(cpuMs)).toBe(intervalMs);
});

async function expectCurrent(depth: ListingDepth): Promise<void> {
  const update = () => (listing.update(depth), listing.files);
  await expect
    .poll(update, { timeout: 30_000, interval: 5 })
    .toEqual(listDocumentFiles(at("root")));
}
