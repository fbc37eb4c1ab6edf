import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ANYWHERE, readReplayHeader, readTarget, writeFields } from "./replay-header.ts";

test("writeFields escapes any ID, and readTarget restores it", async () => {
  await fc.assert(
    fc.property(
      fc.string({ unit: "binary" }),
      fc.string({ unit: "binary-ascii" }),
      (app, machine) => {
        const written = writeFields({ app, machine });
        expect(written).toMatch(/^[!-~]*$/);
        expect(readTarget(written)).toEqual({ ...ANYWHERE, app, machine });
      },
    ),
  );
});

test("a state value cannot inject a field into the fly-replay-src header", async () => {
  const pieces = fc.array(fc.constantFrom("state=", "instance=x", '"', ";", " ", "=", "a"));
  await fc.assert(
    fc.property(pieces, (parts) => {
      const state = readReplayHeader(`state=${parts.join("")}`, "m")?.state ?? "";
      expect(readReplayHeader(`instance=m;state=${state}`, "")?.target.machine).toBe("m");
    }),
  );
});
