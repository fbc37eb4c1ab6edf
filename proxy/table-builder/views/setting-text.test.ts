import { expect, test } from "vitest";
import { settingText } from "./setting-text.ts";

test("settingText reads only about as much of a long setting as it shows", () => {
  let reads = 0;
  const match = {
    get path() {
      reads += 1;
      return "/a";
    },
  };
  const routes = Array.from({ length: 100 }, () => ({
    match: Array.from({ length: 64 }, () => match),
  }));
  const text = settingText("routes", routes, 120);
  expect(reads).toBeLessThanOrEqual(120);
  expect(text).toBe(`${JSON.stringify(routes).slice(0, 117)}...`);
});
