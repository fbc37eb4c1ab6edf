import { userInfo } from "node:os";
import { expect, test } from "vitest";
import { expandPath } from "./typed-path.ts";

const ENVIRONMENT = { HOME: "/home/ada", DATA: "/srv/$HOME", EMPTY: "" };

test.each([
  ["~", "/home/ada"],
  ["~/patina.db", "/home/ada/patina.db"],
  ["$HOME/patina.db", "/home/ada/patina.db"],
  ["/var/${HOME}x/$DATA", "/var//home/adax//srv/$HOME"],
  ["./~ada/a~b", "./~ada/a~b"],
  ["costs$/5$", "costs$/5$"],
])("expandPath expands %s to %s", (typed, value) => {
  expect(expandPath(typed, ENVIRONMENT)).toEqual({ ok: true, value });
});

test("expandPath uses the user's home directory if HOME is unset or empty", () => {
  const { homedir } = userInfo();
  expect(expandPath("~/a", {})).toEqual({ ok: true, value: `${homedir}/a` });
  expect(expandPath("$HOME/a", { HOME: "" })).toEqual({ ok: true, value: `${homedir}/a` });
});

test.each([
  ["~bob/patina.db", /literal path, because only a shell can expand ~bob/],
  [
    "$NOWHERE/patina.db",
    /literal path, or a value for NOWHERE in the environment, where it is not set/,
  ],
  ["/srv/${EMPTY}/patina.db", /EMPTY in the environment/],
  ["${DATA:-/srv}/patina.db", /only a shell can expand/],
  ["$(hostname)/patina.db", /only a shell can expand/],
])("expandPath rejects %s and explains what is allowed", (typed, error) => {
  expect(expandPath(typed, ENVIRONMENT)).toEqual({
    ok: false,
    error: expect.stringMatching(error),
  });
});
