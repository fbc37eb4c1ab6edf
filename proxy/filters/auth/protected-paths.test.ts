import * as fc from "fast-check";
import { expect, test } from "vitest";
import { isWithin, normalizePath } from "#routing/rules/request-path.ts";
import { awkwardPaths, readingsOf } from "#routing/rules/server-models-fixture.ts";
import { ProtectedPaths, protectedPaths } from "./protected-paths.ts";

test.each(["/a", "/a/b"])(
  "no server reads a path that %s does not cover as below it",
  async (prefix) => {
    const paths = new ProtectedPaths([prefix]);
    const property = fc.property(awkwardPaths, (path) => {
      if (paths.covers(path)) return true;
      // A routing rule may forward the normal form instead.
      const forms = [path, normalizePath(path)?.forwarded ?? path];
      return forms.every((form) => [...readingsOf(form)].every((one) => !isWithin(one, prefix)));
    });
    await fc.assert(property, { seed: 1, numRuns: 2_000 });
  },
);

const paths = new ProtectedPaths(protectedPaths.read("/admin/*, /app/Büro") ?? []);

test.each(
  [
    "/admin /admin/ /admin/a?b /ADMIN /%61dmin /%2561dmin /%25252561dmin //admin /./admin /admin%2Fa",
    "/a/../admin /admin/../a /a/..;/admin /a/%2e%2e/admin /a\\..\\admin //host/admin /;a/admin",
    "/admin;a /admin%3Fa /admin#a /admin%00 /admin. /admin%20/a /adm%C4%B1n /%EF%BD%81dmin /%u0061dmin",
    "/app/b%C3%BCro /app/BU%CC%88RO /app;a%2Fb/b%C3%BCro *",
  ].flatMap((line) => line.split(" ")),
)("auth_paths covers %s", (target) => {
  expect(paths.covers(target)).toBe(true);
});

test.each(
  "/ /administrator /admin.css /a/admin /a?/admin /a%2Fadmin /a/admin;b /a/../b /100%25 /app /app/a/b%C3%BCro".split(
    " ",
  ),
)("auth_paths does not cover %s", (target) => {
  expect(paths.covers(target)).toBe(false);
});

test.each([
  [[]],
  [""],
  ["admin"],
  ["/admin*"],
  ["/*/edit"],
  ["/(a|b)"],
  ["/users/:id"],
  [["/a,/b"]],
  [["/admin - /metrics"]],
  [["/admin /metrics"]],
  ["/admin;/metrics"],
  ["/admin#internal"],
  ['/admin"'],
])("auth_paths rejects %j, which would protect nothing", (written) => {
  expect(protectedPaths.read(written)).toBeUndefined();
});
