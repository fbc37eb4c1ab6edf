import { chmodSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { closedFolderWarning, databaseGroupOf } from "./database-group.ts";

test("databaseGroupOf accepts a group name or ID if the user is root or a member of the group", () => {
  const member = { isRoot: false, groups: [0, 4711] };
  const idOf = (group: string | number | undefined, user = member): number | undefined =>
    databaseGroupOf({ db: { group } }, user);
  expect([idOf(undefined), idOf("root"), idOf("4711"), idOf(4711)]).toEqual([
    undefined,
    0,
    4711,
    4711,
  ]);
  expect(idOf(4712, { isRoot: true, groups: [] })).toBe(4712);
  expect(() => idOf("4712")).toThrow(/only members of 4712 .*SupplementaryGroups=4712/);
  expect(() => idOf("no-such-group")).toThrow("group no-such-group does not exist");
});

test("closedFolderWarning reports the first directory that the group cannot enter", () => {
  const folder = mkdtempSync(join(tmpdir(), "patina-group-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const inner = join(folder, "inner");
  mkdirSync(inner);
  const look = (): string | null => closedFolderWarning(join(inner, "patina.db"), 4711);
  expect(look()).toContain(`the directory ${folder}`);
  chmodSync(folder, 0o711);
  expect(look()).toBeNull();
  chmodSync(inner, 0o750);
  expect(look()).toContain(`the directory ${inner}`);
});
