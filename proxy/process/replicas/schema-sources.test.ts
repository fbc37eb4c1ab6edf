import { expect, test } from "vitest";
import { readSchema } from "#replica/store/schema/schema-files.ts";
import { GLOBAL_SCHEMA, readSchemaFiles } from "./schema-sources.ts";

test("the hostnames table has the same columns and index in the global cluster", () => {
  const [regional, global] = [[], [GLOBAL_SCHEMA]].map((paths) => {
    const { tables, indexes } = readSchema(readSchemaFiles(paths));
    const { columns, isOwn } = tables.find(({ name }) => name === "hostnames") ?? {};
    return { columns, isOwn, indexes: indexes.filter(({ table }) => table === "hostnames").length };
  });
  expect(regional).toMatchObject({ isOwn: true, indexes: 1 });
  expect(global).toEqual(regional);
});
