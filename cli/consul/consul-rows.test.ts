import { expect, test } from "vitest";
import { CONSUL_TABLES } from "./consul-rows.ts";

test.each([
  ['{"critical_as_warning": true}', "critical", "warning", "status"],
  ['{"critical_as_warning": true}', "passing", "passing", "status"],
  ['{"critical_as_warning": true, "hash_include": ["output"]}', "critical", "warning", "output"],
  ['{"critical_as_warning": true, "hash_include": null}', "critical", "warning", "status"],
  ['{"critical_as_warning": false}', "critical", "critical", "status"],
  ['{"critical_as_warning": "yes"}', "critical", "critical", "status"],
  ["critical_as_warning", "critical", "critical", "status"],
])("a check with the notes %s that is %s is stored as %s", (Notes, Status, status, watched) => {
  const check = { CheckID: "c", Name: "", ServiceID: "", ServiceName: "", Output: "" };
  const table = CONSUL_TABLES.find(({ kind }) => kind === "checks");
  expect(table?.read({ c: { ...check, Notes, Status } })).toMatchObject([
    { row: { status }, watched: ["service_name", "service_id", watched] },
  ]);
});
