import { expect, test } from "vitest";
import { grantFields, settingFields } from "./change-fields.ts";

const rule = (path: string, service = "web") => ({
  match: [{ path_prefix: path }],
  to: [{ service }],
});
const RULES = Array.from({ length: 300 }, (_, at) => rule(`/part-${at}`));
const RANGES = Array.from({ length: 40 }, (_, at) => `10.0.${at}.0/24`);
const LONG = "x".repeat(200);

test.each<[string, object, object, string[]]>([
  ["a short list", { ip_allow: ["::1"] }, { ip_allow: ["::2"] }, ['ip_allow ["::1"] > ["::2"]']],
  [
    "a late rule",
    { routes: RULES },
    { routes: RULES.with(250, rule("/part-250", "api")) },
    [`routes.250 ${JSON.stringify(RULES[250])} > ${JSON.stringify(rule("/part-250", "api"))}`],
  ],
  [
    "an insertion and a removal",
    { ip_allow: RANGES },
    { ip_allow: RANGES.toSpliced(30, 1).toSpliced(12, 0, "::1") },
    ['ip_allow.12 null > "::1"', 'ip_allow.30 "10.0.30.0/24" > null'],
  ],
  [
    "the end of a long string",
    { routes: [rule(`/${LONG}/old`)] },
    { routes: [rule(`/${LONG}/new`)] },
    [`routes.0.match.0.path_prefix ...${"x".repeat(29)}/old" > ...${"x".repeat(29)}/new"`],
  ],
  [
    "one of several secrets",
    { request_headers: { a: "hush", b: "hush-1" } },
    { request_headers: { a: "hush", b: "hush-2" } },
    ['request_headers.b "[secret]" > "[secret]"'],
  ],
  [
    "a secret deep in a rule",
    { routes: [...RULES, { match: [{ cookies: { key: `${LONG}hush-1` } }] }] },
    { routes: [...RULES, { match: [{ cookies: { key: `${LONG}hush-2` } }] }] },
    ['routes.300.match.0.cookies.key "[secret]" > "[secret]"'],
  ],
  [
    "the query of a path",
    { forward_auth: { path: "/check?key=hush-1" } },
    { forward_auth: { path: "/check?key=hush-2" } },
    ['forward_auth.path "/check?[secret]" > "/check?[secret]"'],
  ],
  [
    "an unknown setting",
    { later: { hush: 1 } },
    { later: { hush: 2 } },
    ['later "[secret]" > "[secret]"'],
  ],
])("settingFields shows the part that differs for a change of %s", (_, before, after, lines) => {
  expect(linesOf(settingFields(JSON.stringify(before), JSON.stringify(after)))).toEqual(lines);
});

test("settingFields lists every changed setting before the further parts of one", () => {
  const before = { routes: RULES, via: true };
  const after = { routes: RULES.map((_, at) => rule(`/other-${at}`)), via: false };
  const fields = settingFields(JSON.stringify(before), JSON.stringify(after));
  expect(fields.map(({ name, path }) => path ?? name).join()).toBe("0,via,1,2,3,4,5,6,7,8");
});

test("grantFields shows the end of a long list if only that differs", () => {
  const [before = "", after = ""] = ["old", "new"].map((app) =>
    JSON.stringify({ apps: [LONG, app] }),
  );
  expect(linesOf(grantFields(before, after))).toEqual([
    `apps ...${"x".repeat(29)} old > ...${"x".repeat(29)} new`,
  ]);
});

function linesOf(fields: ReturnType<typeof settingFields>): string[] {
  return fields.map(
    ({ name, path, old, new: now }) => `${name}${path ? `.${path}` : ""} ${old} > ${now}`,
  );
}
