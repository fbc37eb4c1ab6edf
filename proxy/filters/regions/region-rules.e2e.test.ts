import { afterEach, expect, test, vi } from "vitest";
import { settingsRow } from "../../../routing/rows-fixture.ts";
import { TableReader } from "../../../routing/table/table-reader.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("64 preferred regions keep their order, and those without machines cost no pass each", async () => {
  const edge = await TestEdge.start(stack);
  for (const region of ["ams", "fra", "syd"])
    await edge.machine(region, (_request, response) => response.end(), { region });
  const empty = Array.from({ length: 62 }, (_, at) => `empty-${at}`);
  edge.apply([settingsRow({ preferred_regions: [...empty, "syd", "fra"] })]);
  const pick = vi.spyOn(TableReader.prototype, "pick");
  stack.defer(() => pick.mockRestore());
  expect(await edge.answerers(1)).toEqual(["syd"]);
  expect(pick).toHaveBeenCalledTimes(2);
});
