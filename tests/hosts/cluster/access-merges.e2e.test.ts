/**
 * Lets two real hosts write the same apps without seeing each other, so that the write without the rule wins each
 * merge. No edge, in that region or another, may then admit a request that the losing write refuses.
 */
import Database from "better-sqlite3";
import { afterAll, beforeAll, expect, test } from "vitest";
import { requestRenewal } from "#replica/store/crsqlite/renew-identity.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { until } from "../../support/request-fixture.ts";

type Step = (host: TestHost, app: string) => Promise<unknown>;

const put =
  (settings: object): Step =>
  (host, app) =>
    host.put(`/v1/apps/${app}?take_over=true`, { settings });
const sql =
  (settings: object): Step =>
  async (host, app) => {
    const statement = [
      "UPDATE apps SET settings = ? WHERE id = ?",
      [JSON.stringify(settings), app],
    ];
    expect((await host.api("POST", "/v1/transactions", [statement])).status).toBe(200);
  };

const OFFICE = { ip_allow: ["192.0.2.0/24"] };
const LOOPBACK = { ip_allow: ["127.0.0.0/8"] };
const BLOCK = { routes: [{ match: { path_prefix: "/admin" }, respond: { status: 403 } }] };
const HEADER = { routes: [{ response_headers: { "x-version": "2" } }] };

/** `isClosed` is true if neither write is at least as strict as the other. */
const MERGES = [
  {
    name: "an allow list that loses to more changes by SQL",
    loser: put(OFFICE),
    winner: [sql({ via: true }), sql({ via: false }), sql({ compression: true })],
  },
  {
    name: "a deny list that is added to a serving app",
    loser: put({ ip_deny: ["127.0.0.0/8"] }),
    winner: [put({ via: true })],
  },
  {
    name: "a blocking route that loses to routing rules that block nothing",
    loser: put(BLOCK),
    winner: [put(HEADER)],
  },
  {
    name: "an allow list that loses to another allow list",
    loser: put(OFFICE),
    winner: [put(LOOPBACK)],
    isClosed: true,
  },
  { name: "an allow list that SQL has written", loser: sql(OFFICE), winner: [put({ via: true })] },
  {
    name: "an allow list that loses to a host that has removed its own",
    loser: put(OFFICE),
    winner: [put(LOOPBACK), put({})],
  },
].map((merge, at) => ({ isClosed: false, ...merge, app: `app${at}` }));

let cluster: Cluster;
let edge: TestHost;
let worker: TestHost;
let far: TestHost;

beforeAll(async () => {
  const [near, other] = await globalListeners(2);
  cluster = await Cluster.create([
    { name: "edge", kind: "edge", config: { global: near!.section } },
    { name: "worker", kind: "worker", bootstrap: ["edge"] },
    { name: "far", kind: "edge", config: { replica: { region: "nrt" }, global: other!.section } },
  ]);
  edge = cluster.host("edge");
  worker = cluster.host("worker");
  far = cluster.host("far");
  await cluster.start("edge", "worker", "far");
  const machine = await cluster.startMachine("backend");
  for (const app of [...MERGES.map(({ app }) => app), "marker"]) {
    await edge.put(`/v1/apps/${app}`, { settings: {} });
    await edge.put(`/v1/hostnames/${app}.test`, { app });
    await edge.put(`/v1/machines/${app}`, machine.document(app));
    await far.routes(`${app}.test`, "backend");
  }
  await until("the worker host has all apps", async () => {
    const responses = await Promise.all(
      MERGES.map(({ app }) => worker.api("GET", `/v1/apps/${app}`)),
    );
    return responses.every(({ status }) => status === 200);
  });

  await worker.end();
  for (const { app, loser } of MERGES) await loser(edge, app);
  await edge.end();
  await cluster.start("worker");
  for (const { app, winner } of MERGES) for (const step of winner) await step(worker, app);
  await cluster.start("edge");
  await awaitMerge("first");
});

afterAll(() => cluster?.close());

test.each(MERGES)("$name still refuses requests in both regions", expectRefusal);

test("the winning host's new replica ID removes no rule", async () => {
  await worker.end();
  const database = new Database(worker.databaseFile);
  requestRenewal(database);
  database.close();
  await cluster.start("worker");
  await awaitMerge("second");
  for (const merge of MERGES) await expectRefusal(merge);
});

test("an admin's later write removes each rule, and opens the closed app", async () => {
  for (const { app } of MERGES) await put({})(edge, app);
  for (const { app } of MERGES)
    for (const host of [edge, far])
      await until(
        `${host.options.name} serves ${app}`,
        async () => (await host.request(`${app}.test`, "/admin")).status === 200,
      );
});

async function expectRefusal({ app, isClosed }: (typeof MERGES)[number]): Promise<void> {
  for (const host of [edge, far])
    expect((await host.request(`${app}.test`, "/admin")).status, host.options.name).toBe(403);
  const { text } = await edge.request(`${app}.test`, "/admin");
  expect(text.includes("ACCESS_RULE_INVALID"), text).toBe(isClosed);
}

/** Waits until both hosts have the same columns, and both edges have applied a later write. */
async function awaitMerge(label: string): Promise<void> {
  const columnsOf = ({ databaseFile }: TestHost): string => {
    const database = new Database(databaseFile, { readonly: true });
    const rows = database.prepare("SELECT id, name, settings FROM apps ORDER BY id").all();
    database.close();
    return JSON.stringify(rows);
  };
  await until("the hosts have merged", () => columnsOf(edge) === columnsOf(worker));
  await until("the worker host accepts writes", async () => {
    return (
      (await worker.api("PUT", `/v1/hostnames/${label}.test`, { app: "marker" })).status === 200
    );
  });
  for (const host of [edge, far]) await host.routes(`${label}.test`, "backend");
}
