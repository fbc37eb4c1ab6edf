import { readFileSync } from "node:fs";
import Database from "better-sqlite3";
import { expect, test } from "vitest";
import type { SqlValue } from "../../../../replica/types.ts";
import { AppCatalog } from "./app-catalog.ts";
import type { Query } from "./app-search.ts";

const SHOPS = ["a-shop", "shop", "shop-2"];
const MANY = Array.from({ length: 6_000 }, (_, at) => `other-${at}`);

test.each([
  { fleet: "small", text: "shop", ids: ["shop", "a-shop", "shop-2"], isPartial: false },
  { fleet: "large", text: "shop", ids: ["shop", "shop-2"], isPartial: true },
  { fleet: "large", text: "WWW.a", ids: ["a-shop"], isPartial: true },
  { fleet: "large", text: "hop", ids: SHOPS, isPartial: false },
])(
  "a quick search for $text in a $fleet fleet finds $ids",
  async ({ fleet, text, ids, isPartial }) => {
    const plans: string[] = [];
    const catalog = new AppCatalog(
      databaseOf(SHOPS),
      databaseOf(fleet === "large" ? MANY : [], plans),
    );
    const found = await catalog.search({ text, limit: 50, app: null, isQuick: true });
    expect([found.apps.map(({ id }) => id), found.is_partial]).toEqual([ids, isPartial]);
    expect(plans.some((plan) => plan.includes("SCAN"))).toBe(!isPartial);
  },
);

test("the pages of a search have each matching app of both databases once", async () => {
  const others = ["shop-\uff00", "shop-\u{1f600}"];
  const catalog = new AppCatalog(databaseOf([...SHOPS, "bank"]), databaseOf(["shop", ...others]));
  const ids: string[] = [];
  for (let after: string | null = ""; after !== null;) {
    const page = await catalog.search({ text: "shop", limit: 2, app: null, after });
    ids.push(...page.apps.map(({ id }) => id));
    after = page.next ?? null;
  }
  expect(ids).toEqual([...SHOPS, ...others]);
});

/** `plans` receives the plan of each query that looks for apps. */
function databaseOf(apps: readonly string[], plans: string[] = []): Query {
  const database = new Database();
  for (const table of ["apps", "hostnames", "machines"]) {
    database.exec(
      readFileSync(new URL(`../../../../replica/schema/${table}.sql`, import.meta.url), "utf8"),
    );
    database.exec(`ALTER TABLE ${table} RENAME TO patina_${table}`);
  }
  database
    .prepare("INSERT INTO patina_apps (id) SELECT value FROM json_each(?)")
    .run(JSON.stringify(apps));
  database.exec(
    "INSERT INTO patina_hostnames (hostname, app_id) SELECT 'www.' || id, id FROM patina_apps",
  );
  return ({ sql, params = [] }) => {
    const named = Object.entries(params).map(([name, value]) => [name.slice(1), value]);
    const run = (text: string) =>
      database
        .prepare(text)
        .raw()
        .all(Array.isArray(params) ? params : Object.fromEntries(named));
    if (sql.includes(":limit")) plans.push(JSON.stringify(run(`EXPLAIN QUERY PLAN ${sql}`)));
    return Promise.resolve(run(sql) as SqlValue[][]);
  };
}
