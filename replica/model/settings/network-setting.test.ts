import { expect, test } from "vitest";
import { networks } from "./network-setting.ts";

test("a list is read from an array or a string, and one invalid entry rejects all of it", () => {
  expect(networks.read("10.0.0.1/8, ::1\n10.0.0.0/8")).toEqual(["10.0.0.0/8", "::1"]);
  expect(networks.read([" 10.0.0.1 "])).toEqual(["10.0.0.1"]);
  expect(networks.read(["10.0.0.1", "10.0.0.x"])).toBeUndefined();
  expect(networks.read([10])).toBeUndefined();
});
