import { expect, test } from "vitest";
import { caaObstacleOf } from "./caa.ts";

test.each([
  ["a.test", ["0 issue CA.test ; accounturi=x"], null],
  ["a.test", ["0 issue other.test", "0 ISSUE fallback.test"], null],
  ["a.test", ["128 iodef mailto:a@a.test", "0 future x", "0 issuewild ;"], null],
  ["*.a.test", ["0 issue ;", "0 issuewild ca.test"], null],
  ["a.test", ["0 issue other.test", "0 issuewild ca.test"], 'a.test CAA 0 issue "ca.test"'],
  ["a.test", ["0 issue ;"], 'a.test CAA 0 issue "ca.test"'],
  ["*.a.test", ["0 issue not-ca.test"], 'a.test CAA 0 issue "ca.test"'],
  ["*.a.test", ["0 issue ca.test", "0 issuewild ;"], 'a.test CAA 0 issuewild "ca.test"'],
  ["a.test", ["0 issue ca.test", "128 future x"], "remove that record"],
])("caaObstacleOf for %s with the records %j returns %s", (hostname, lines, fix) => {
  const values = lines.map((line) => {
    const [flags, tag, ...words] = line.split(" ");
    return JSON.stringify({ tag, value: words.join(" "), issuerCritical: flags === "128" });
  });
  expect(caaObstacleOf(hostname, { name: "a.test", values }, ["ca.test", "fallback.test"])).toEqual(
    fix && expect.stringContaining(fix),
  );
});
