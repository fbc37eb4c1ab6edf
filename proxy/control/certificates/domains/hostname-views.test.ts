import { expect, test } from "vitest";
import type { SqlValue, Statement } from "#replica/types.ts";
import { certificateBackendOf } from "../../../certificates/certificate-backend.ts";
import { printRecord } from "../../../certificates/records.ts";
import { memoryCertificateStore } from "../../../certificates/store-fixture.ts";
import { HostnameViews } from "./hostname-views.ts";
import type { PlatformSettings } from "./platform-settings.ts";

const SETTINGS: PlatformSettings = {
  defaultTls: "auto",
  isLetsEncrypt: true,
  hasDnsAccess: true,
  target: "edge.saas.com",
  addresses: ["192.0.2.1", "2001:db8::1"],
};
const ISSUED = { leaf: "", chain: null, key: "1.id.data", notBeforeMs: 0, notAfterMs: 1 };
const problems = [{ code: "elsewhere", message: "it points elsewhere" }];
/** The records of each hostname of the app `saas`, by kind. */
const RECORDS: Record<string, Record<string, object | null>> = {
  "active.com": { acme: ISSUED, status: { state: "active", reason: "" } },
  "again.com": { status: null, tls: { mode: "auto", app: "saas" } },
  "default.com": {},
  "moved.com": { acme: ISSUED, status: { state: "active", reason: "", problems } },
  "off.com": { tls: { mode: "off", app: "saas" } },
  "private.test": {},
  "waiting.com": { status: { state: "waiting-for-dns", reason: "elsewhere", problems } },
};

function viewsWith(settings: PlatformSettings | null): HostnameViews {
  const { store, database } = memoryCertificateStore();
  database.exec("CREATE VIEW patina_hostnames AS SELECT * FROM hostnames");
  const publish = database.prepare(
    "INSERT INTO hostnames (hostname, app_id, updated_at) VALUES (?, ?, 7)",
  );
  publish.run("bank.com", "bank");
  for (const [name, records] of Object.entries(RECORDS)) {
    publish.run(name, "saas");
    for (const [kind, content] of Object.entries(records))
      database
        .prepare("INSERT INTO patina_certificates VALUES (?, ?, ?)")
        .run(name, kind, printRecord(1, content));
  }
  return new HostnameViews({
    backend: certificateBackendOf(store),
    query: async ({ sql, params = [] }: Statement) =>
      database.prepare(sql).raw().all(params) as SqlValue[][],
    readSettings: () => Promise.resolve(settings),
  });
}

test.each([
  ["saas", undefined, "auto", "active again default moved waiting"],
  ["saas", "pending", "auto", "again default"],
  ["saas", "pending", "off", "again"],
  ["saas", "active", "auto", "active"],
  ["saas", "moved", "auto", "moved"],
  ["saas", "waiting-for-dns", "auto", "waiting"],
  ["bank", undefined, "auto", "bank"],
  [undefined, "pending", "auto", "again bank default"],
  [undefined, undefined, "off", "active again moved waiting"],
] as const)(
  "the pages for the owner %s and the state %s, with default_tls %s, list: %s",
  async (owner, state, defaultTls, expected) => {
    const views = viewsWith({ ...SETTINGS, defaultTls });
    const names: string[] = [];
    for (let after: string | null = ""; after !== null;) {
      const page = await views.list({ after, limit: 2, state }, owner);
      names.push(...page.certificates.map(({ hostname }) => hostname.replace(".com", "")));
      after = page.next;
    }
    expect(names.join(" ")).toBe(expected);
  },
);

test("a new hostname is pending since its publication, and only for its owner", async () => {
  const views = viewsWith(SETTINGS);
  expect((await views.get("default.com", "saas"))?.status).toEqual({
    state: "pending",
    reason: "",
    since: 7,
  });
  expect(await views.get("default.com", "bank")).toBeNull();
  expect(await views.get("off.com", "saas")).toBeNull();
});

test("if no edge sends its settings, a hostname with tls auto is pending with that reason", async () => {
  expect(await viewsWith(null).get("again.com")).toMatchObject({
    status: { state: "pending", reason: expect.stringContaining("no edge") },
    dns: { subdomain: [], apex: [] },
  });
});

test.each([
  [{}, ["A", "AAAA"]],
  [{ addresses: [] }, ["ALIAS"]],
  [{ addresses: [], target: null }, []],
])("with the settings %j, a name of two labels needs the records %j", async (changes, types) => {
  const records = types.map((type) => ({ type, name: "active.com" }));
  const view = await viewsWith({ ...SETTINGS, ...changes }).get("active.com");
  expect(view?.dns).toMatchObject({ subdomain: records, apex: records });
});
