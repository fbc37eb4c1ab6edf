import { writeSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { writeLines } from "./write-lines.ts";

vi.mock("node:fs", () => ({ writeSync: vi.fn() }));

/** Writes lines of these lengths. `failures` has the error code of each call that fails, by index. */
function write(lengths: readonly number[], failures: Readonly<Record<number, string>> = {}) {
  const written: number[] = [];
  let calls = 0;
  vi.mocked(writeSync).mockImplementation((_fd, { length }) => {
    const code = failures[calls++];
    if (code !== undefined) throw Object.assign(new Error(code), { code });
    written.push(length);
    return length;
  });
  const text = lengths.map((length) => "\n".padStart(length, "x")).join("");
  return { lost: writeLines(1, Buffer.from(text)), written };
}

test("writeLines writes complete lines of at most 4096 bytes together, and a longer line alone", () => {
  expect(write([96, 4_000, 1, 5_000, 10, 20])).toEqual({ lost: 0, written: [4_096, 1, 5_000, 30] });
});

test("writeLines retries while the pipe is full, and counts the lines lost to a closed pipe", () => {
  const result = write([3_000, 3_000, 10], { 0: "EAGAIN", 2: "EPIPE" });
  expect(result).toEqual({ lost: 2, written: [3_000] });
});
