import { afterEach, expect, test, vi } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { TableReader } from "#routing/table/table-reader.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test.each([0, 3, 4, 5, 31, 62])(
  "the first of 64 preferred regions that has a machine is found in a few passes at position %i",
  async (position) => {
    const edge = await TestEdge.start(stack);
    for (const region of ["ams", "fra", "syd"])
      await edge.machine(region, (_request, response) => response.end(), { region });
    const empty = Array.from({ length: 62 }, (_, at) => `empty-${at}`);
    const preferred_regions = empty.toSpliced(position, 0, "syd", "fra");
    edge.apply([settingsRow({ preferred_regions })]);
    const pick = vi.spyOn(TableReader.prototype, "pick");
    stack.defer(() => pick.mockRestore());
    expect(await edge.answerers(1)).toEqual(["syd"]);
    expect(pick.mock.calls.length).toBeLessThanOrEqual(12);
    edge.apply([settingsRow({ preferred_regions, excluded_regions: [...empty, "syd"] })]);
    expect(await edge.answerers(1)).toEqual(["fra"]);
    edge.apply([settingsRow({ preferred_regions: empty })]);
    expect(await edge.answerers(1)).toEqual(["ams"]);
  },
);
