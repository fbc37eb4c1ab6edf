/** Runs `patina hash-password` with a password on its standard input. */
import { compareSync } from "bcryptjs";
import { expect, test } from "vitest";
import { passwordLines, splitPasswordLine } from "#model/settings/password-lines.ts";
import { runPatina } from "../../support/process-fixture.ts";

test("hash-password prints a line for basic_auth, and ignores only the final line break", async () => {
  const { stdout } = await runPatina(["hash-password", "ada", "--cost", "4"], {
    stdin: " pä ss \r\n",
  });
  const [name, hash] = splitPasswordLine(passwordLines.read(stdout)?.[0] ?? "");
  expect([name, compareSync(" pä ss ", hash)]).toEqual(["ada", true]);
});

test.each([
  ["an empty password", ["ada"], "\n", "is empty"],
  ["a password that bcrypt would truncate", ["ada"], "ä".repeat(37), "72 bytes"],
  ["a cost that edges reject", ["ada", "--cost", "15"], "x", "from 4 to 14"],
])("hash-password rejects %s", async (_what, args, stdin, reason) => {
  const { code, stdout, stderr } = await runPatina(["hash-password", ...args], { stdin });
  expect({ code, stdout }).toEqual({ code: 2, stdout: "" });
  expect(stderr).toContain(reason);
});
