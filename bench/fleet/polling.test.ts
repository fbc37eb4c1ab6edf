import { expect, test } from "vitest";
import { waitUntilUsed } from "./polling.ts";

const MACHINES = [{ id: "avoided" }, { id: "neighbour" }];

test("waitUntilUsed continues while only a machine's neighbour responds", async () => {
  const replies = ["neighbour", "neighbour", null, "neighbour", "avoided", "unused"];
  const sample = () => Promise.resolve(replies.shift() ?? null);
  await waitUntilUsed(MACHINES, sample, new AbortController().signal);
  expect(replies).toEqual(["unused"]);
});

test("waitUntilUsed returns after an abort if a machine is never used", async () => {
  const controller = new AbortController();
  let samples = 0;
  const sample = () => {
    if (++samples === 3) controller.abort();
    return Promise.resolve("neighbour");
  };
  await waitUntilUsed(MACHINES, sample, controller.signal);
  expect(samples).toBe(3);
});
