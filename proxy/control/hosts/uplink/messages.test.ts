import { expect, test } from "vitest";
import { readHostMessage } from "./messages.ts";

test("readHostMessage limits the number and length of a host's problems", () => {
  const problems = Array.from({ length: 9 }, () => ({ message: "x".repeat(999), app: "shop" }));
  expect(readHostMessage({ kind: "problems", problems })).toEqual({
    kind: "problems",
    problems: Array.from({ length: 5 }, () => ({ message: "x".repeat(400), app: "shop" })),
  });
});

test("readHostMessage escapes control characters in a host's problems, and skips malformed ones", () => {
  const problems = [null, { message: 1 }, { message: "one\ntwo", app: {}, severity: "critical" }];
  expect(readHostMessage({ kind: "problems", problems })).toEqual({
    kind: "problems",
    problems: [{ message: "one\\ntwo" }],
  });
});
