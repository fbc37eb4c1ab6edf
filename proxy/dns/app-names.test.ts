import { expect, test } from "vitest";
import type { ListedMachine } from "#routing/directory/listed-machine.ts";
import { AppNames } from "./app-names.ts";
import { labelOf } from "./labels.ts";

test("a restricted host's machine also has its local ID as a name, unless another machine or a region has it", () => {
  const ids = ["r~one", "r~twice", "s~twice", "member", "r~member", "r~ams", "r~nearest"];
  const names = new AppNames(
    1,
    ids.map((id) => ({ id, region: "ams" }) as ListedMachine),
  );
  const found = ["one", "twice", "member", "ams", "nearest"].map((one) => names.machine(one)?.id);
  expect(found).toEqual(["r~one", undefined, "member", undefined, undefined]);
  for (const id of ids) expect(names.machine(labelOf(id))?.id).toBe(id);
});
