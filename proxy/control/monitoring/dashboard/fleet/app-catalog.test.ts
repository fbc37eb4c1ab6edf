import { readFileSync } from "node:fs";
import Database from "better-sqlite3";
import { expect, test } from "vitest";
import type { SqlValue } from "#replica/types.ts";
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
    expect(plans.some((plan) => /SCAN|rowid>/.test(plan))).toBe(!isPartial);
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

test.each([{ text: "far" }, { text: "ar" }, { text: "" }, { text: "far", app: "far" }])(
  "the search %j finds an app that has only machines in other regions",
  async (query) => {
    const global = databaseOf([], [], (database) =>
      database.exec(
        "INSERT INTO patina_region_apps VALUES ('far', 'iad', 2), ('far', 'nrt', 1), ('far-deleted', 'iad', 0)",
      ),
    );
    const catalog = new AppCatalog(databaseOf([]), global);
    const { apps } = await catalog.search({ limit: 50, app: null, ...query });
    expect(apps.map(({ id }) => id)).toEqual(["far"]);
  },
);

test.each([{}, { after: "" }])(
  "the substring search %j finds the apps at both ends of each bounded step",
  async (cursor) => {
    const ids = Array.from(
      { length: 30_000 },
      (_, at) => `${100_000 + at}${(at + 1) % 10_000 < 2 ? "-hit" : ""}`,
    );
    let [comparisons, most] = [0, 0];
    const query = databaseOf(ids, [], (database) =>
      database.exec("DELETE FROM patina_hostnames").function("like", (_pattern, text, _escape) => {
        most = Math.max(most, ++comparisons);
        return Number(String(text).includes("hit"));
      }),
    );
    const catalog = new AppCatalog((one) => query(one).finally(() => (comparisons = 0)), null);
    const { apps } = await catalog.search({ text: "hit", limit: 50, app: null, ...cursor });
    expect(apps.map(({ id }) => id)).toEqual(ids.filter((id) => id.includes("hit")));
    // Each row has two searched columns.
    expect(most).toBeLessThanOrEqual(2 * 20_000);
  },
);

test("a page of all apps and a filter of given apps use only indexes, and skip the internal rows", async () => {
  const plans: string[] = [];
  const internal = MANY.map((id) => `settings/@guard/${id}`);
  let visited = 0;
  const query = databaseOf(["a", ...internal, "z"], plans, (database) =>
    database.function("substr", (text: string, _from, length) => {
      visited += 1;
      return text.slice(0, Number(length));
    }),
  );
  const catalog = new AppCatalog(query, null);
  const all = { text: "", limit: 50, app: null, after: "" };
  expect((await catalog.search(all)).apps.map(({ id }) => id)).toEqual(["a", "z"]);
  expect(await catalog.filter(["a", "z"], { ...all, text: "www.z" })).toEqual(["z"]);
  expect(visited).toBeLessThan(20);
  expect(plans.filter((plan) => /SCAN patina/.test(plan))).toEqual([]);
});

/** `plans` receives the plan of each query that looks for apps. */
function databaseOf(
  apps: readonly string[],
  plans: string[] = [],
  change?: (database: Database.Database) => void,
): Query {
  const database = new Database();
  const schema = new URL("../../../../../replica/schema/", import.meta.url);
  database.exec(readFileSync(new URL("global/patina_region_apps.sql", schema), "utf8"));
  for (const table of ["apps", "hostnames", "machines"]) {
    database.exec(readFileSync(new URL(`${table}.sql`, schema), "utf8"));
    database.exec(`ALTER TABLE ${table} RENAME TO patina_${table}`);
  }
  database
    .prepare("INSERT INTO patina_apps (id) SELECT value FROM json_each(?)")
    .run(JSON.stringify(apps));
  database.exec(
    "INSERT INTO patina_hostnames (hostname, app_id) SELECT 'www.' || id, id FROM patina_apps",
  );
  change?.(database);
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
