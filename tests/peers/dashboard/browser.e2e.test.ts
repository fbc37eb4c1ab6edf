/**
 * Uses the dashboard of a real edge in headless Chromium. The edge has a token, an app whose name is
 * HTML, a failed request and a quarantined change. A second edge requires no token.
 */
import { join } from "node:path";
import type { Browser } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { printRecord } from "#proxy/certificates/records.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { send, until } from "../../support/request-fixture.ts";
import { DashboardTab, launchBrowser } from "./browser-fixture.ts";

const ADMIN_TOKEN = "admin-token-of-the-dashboard-test";
const HTML = `<img src=x onerror=alert(1)><b id="injected">&amp;`;

let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;
let browser: Browser;
let failedRequestId: string;
const tabs: DashboardTab[] = [];

describe("the dashboard in Chromium", needs("chromium"), () => {
  beforeAll(async () => {
    browser = await launchBrowser();
    await startCluster();
  });

  afterEach(async () => {
    const opened = tabs.splice(0);
    await Promise.all(opened.map(({ page }) => page.close()));
    expect(opened.flatMap(({ errors }) => errors)).toEqual([]);
    const urls = opened.flatMap((tab) => tab.urls);
    expect(urls.filter((url) => !url.startsWith("http://127.0.0.1:"))).toEqual([]);
    expect(urls.filter((url) => url.includes(ADMIN_TOKEN))).toEqual([]);
  });

  afterAll(async () => {
    await browser.close();
    await cluster.close();
  });

  test("the login rejects a wrong token, survives a reload without a cookie, and can be ended", async () => {
    const tab = await open(edge);
    await tab.enterToken("wrong");
    await tab.shows("does not accept the token");
    expect(await tab.accessibilityProblems()).toEqual([]);
    await tab.enterToken(ADMIN_TOKEN);
    await tab.shows("Admin");
    await tab.page.getByRole("navigation").waitFor();
    await tab.page.reload();
    await tab.page.getByRole("navigation").waitFor();
    expect(await tab.page.context().storageState()).toEqual({ cookies: [], origins: [] });
    await tab.page.getByRole("button", { name: "Sign out" }).click();
    await tab.shows("API token");
    expect(await tab.page.evaluate("sessionStorage.length")).toBe(0);
  });

  test("the overview shows a dead backend's address, and links to its app", async () => {
    const tab = await signIn(ADMIN_TOKEN);
    await tab.shows(/127\.0\.0\.1:\d+ on worker does not accept connections/);
    await tab.page.getByRole("link", { name: "Show dead" }).click();
    await tab.page.waitForURL(/#\/apps\/dead$/);
  });

  test("the overview lists the sessions of outbound-only hosts", async () => {
    const sessions = [
      { edge: "near", state: "connected", rtt_ms: 12 },
      { edge: "far", state: "missing", rtt_ms: null },
    ];
    const fleet = JSON.parse(await callAsAdmin("GET", "/v1/fleet")) as object;
    const json = { ...fleet, outbound_hosts: [{ host: "home", sessions }] };
    const tab = await open(edge);
    await tab.page.route("**/v1/fleet", (route) => route.fulfill({ json }));
    await tab.enterToken(ADMIN_TOKEN);
    await tab.shows(/far missing · near 12/);
  });

  test("every view shows the edge's data to a read-only token, and passes the accessibility check", async () => {
    const tab = await signIn(await createToken("viewer", { scope: "read" }));
    const views: readonly (readonly [string, ...(string | RegExp)[]])[] = [
      ["#/overview", "Quarantine", "of 2 edges healthy"],
      ["#/apps", HTML],
      ["#/apps/shop", HTML, "shop.test", "Active"],
      ["#/explain?url=shop.test/cart", "is the first choice"],
      ["#/requests", "GET dead.test/checkout"],
      [`#/requests/${failedRequestId}`, "Connection failed", "ECONNREFUSED"],
      ["#/history?app=shop", HTML, "worker"],
      ["#/stalls", "machines poisoned", "Releasing needs an admin token", /\.ts:\d+:\d+/],
    ];
    for (const [fragment, ...texts] of views) {
      await tab.visit(fragment);
      for (const text of texts) await tab.shows(text);
      const problems = await tab.accessibilityProblems();
      expect({ fragment, problems }).toEqual({ fragment, problems: [] });
      expect(await tab.page.locator("#injected, main img").count()).toBe(0);
      expect(await tab.page.locator("main").textContent()).not.toContain("private-query");
    }
    expect(await tab.page.getByRole("button", { name: /Release/ }).count()).toBe(0);
  });

  test("an app whose ID is HTML can be found and opened with the keyboard", async () => {
    const id = `<img src=x onerror=alert(1)>?#%`;
    const statement = ["INSERT INTO apps (id, node_id) VALUES (?, 'worker')", [id]];
    expect((await worker.api("POST", "/v1/transactions", [statement])).status).toBe(200);
    await until("the edge has the app", async () => {
      return (await callAsAdmin("GET", "/v1/search")).includes(id);
    });
    const { page } = await signIn(ADMIN_TOKEN);
    await page.keyboard.press("/");
    await page.locator("input[type=search]:focus").waitFor();
    await page.keyboard.type("onerror=alert(1)>?");
    await page.waitForURL(/\?q=.*%3F$/);
    await page.getByRole("link", { name: "shop" }).waitFor({ state: "detached" });
    await page.getByRole("link", { name: id }).waitFor();
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await page.getByText("No hostnames").waitFor();
    expect(await page.getByRole("heading", { level: 1 }).textContent()).toBe(id);
  });

  describe("a customer's HTML", () => {
    let requestId: string;

    beforeAll(async () => {
      requestId = await publishMarkup();
    });

    const explain = (url: string) => `#/explain?url=${encodeURIComponent(url)}`;
    test.each([
      ["the list of apps", () => "#/apps?q=markup", ["name", "hostname"]],
      [
        "a search without results",
        () => `#/apps?q=${encodeURIComponent(htmlFor("search"))}`,
        ["search"],
      ],
      [
        "an app's page",
        () => "#/apps/markup",
        ["name", "machine", "state", "version", "region", "hostname", "rule", "setting", "acme"],
      ],
      ["an unknown app's page", () => `#/apps/${encodeURIComponent(htmlFor("id"))}`, ["id"]],
      ["the explanation of a route", () => explain("markup.test/"), ["machine", "region"]],
      ["the list of requests", () => "#/requests", ["path"]],
      ["a request's page", () => `#/requests/${requestId}`, ["path"]],
      [
        "the history",
        () => "#/history?app=markup",
        ["machine", "version", "region", "hostname", "setting", "check"],
      ],
      ["the quarantine and stall reports", () => "#/stalls", ["held-machine", "held-app"]],
    ])("is shown as text in %s", async (_, fragmentOf, fields) => {
      const tab = await signIn(ADMIN_TOKEN);
      await tab.visit(fragmentOf());
      for (const field of fields) await tab.shows(htmlFor(field));
      expect(await countInjected(tab)).toBe(0);
    });

    test("is hidden or shown as text in the explanation of a rule's response", async () => {
      const tab = await signIn(ADMIN_TOKEN);
      await tab.visit(explain("markup.test/fixed"));
      await tab.shows("note: [secret]");
      await tab.visit(explain("markup.test/moved?<img/src=x>"));
      await tab.shows("location: /new?<img/src=x>");
      expect(await countInjected(tab)).toBe(0);
    });

    test("is shown as text in a certificate's issuer", async () => {
      const tab = await signIn(ADMIN_TOKEN);
      await tab.visit("#/apps/markup");
      // OpenSSL prints a backslash before each angle bracket of a name.
      await tab.shows(htmlFor("issuer").replaceAll(/[<>]/g, "\\$&"));
      expect(await countInjected(tab)).toBe(0);
    });

    test("is shown as text in the overview's regions", async () => {
      const tab = await signIn(ADMIN_TOKEN);
      // The overview lists a machine's region only while the machine receives requests.
      await until("the overview lists the region", async () => {
        await edge.request("markup.test");
        return (await tab.page.getByText(htmlFor("region")).count()) > 0;
      });
      expect(await countInjected(tab)).toBe(0);
    });
  });

  test("an app's token sees only its app, and is signed out when it is revoked", async () => {
    const tab = await signIn(await createToken("customer", { scope: "app", app: "shop" }));
    await tab.shows("shop.test");
    expect(await tab.page.locator("main").textContent()).not.toContain("dead");
    expect(await tab.page.getByRole("link", { name: /Overview|Stalls/ }).count()).toBe(0);
    await tab.visit("#/apps/dead");
    await tab.shows("App not found");
    await callAsAdmin("DELETE", "/v1/tokens/customer");
    await tab.shows("The token has expired or was revoked.");
  });

  test("the release button asks for confirmation, and then releases the change", async () => {
    const tab = await signIn(ADMIN_TOKEN);
    await tab.visit("#/stalls");
    const from = edge.log.length;
    await tab.page.getByRole("button", { name: "Release c1" }).click();
    await tab.shows("Release c1?");
    expect(await tab.accessibilityProblems()).toEqual([]);
    await tab.page.keyboard.press("Escape");
    await tab.page.locator("dialog").waitFor({ state: "detached" });
    await tab.page.getByRole("button", { name: "Release c1" }).click();
    await tab.page.getByRole("button", { name: "Release", exact: true }).click();
    await tab.shows("Released c1 on edge.");
    expect(await edge.logged("hold-ended", { from })).toMatchObject({ id: "c1", why: "released" });
    expect(tab.urls.filter((url) => url.endsWith("/release"))).toHaveLength(1);
  });

  test("without a token there is no login, and the page follows changes and reports a stopped edge", async () => {
    const tab = await open(cluster.host("open-edge"));
    await tab.visit("#/apps/shop");
    await tab.shows("No token required");
    await tab.shows("Active");
    await worker.api("POST", "/v1/machines/shop/cordon");
    await tab.shows("cordoned");
    await cluster.host("open-edge").end();
    await tab.shows("open-edge is not responding");
    expect(await tab.page.locator(".connection").textContent()).toBe("Disconnected");
  });
});

async function startCluster(): Promise<void> {
  const stallRow = { table: "machines", column: "region", value: "poison", at: "throw" };
  const config = {
    api: { authz: { "bearer-token": ADMIN_TOKEN } },
    certificates: { edge_key_file: "edge.key" },
    fault: { enabled: true, stall_row: stallRow },
    watchdog: { allow_fault_injection: true },
  };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker" },
    { name: "edge", kind: "edge", bootstrap: ["worker"], config },
    {
      name: "open-edge",
      kind: "edge",
      bootstrap: ["worker"],
      config: { api: { authz: { required: false } } },
    },
  ]);
  [worker, edge] = [cluster.host("worker"), cluster.host("edge")];
  createEdgeKeyFile(join(edge.folder, "edge.key"));
  await cluster.start("worker", "edge", "open-edge");
  const poisoned = `poisoned${htmlFor("held-machine")}`;
  const insert = "INSERT INTO machines (id, app_id, node_id) VALUES (?, ?, 'worker')";
  await runSql(insert, poisoned, htmlFor("held-app"));
  for (const id of ["shop", "dead"]) {
    const machine = await cluster.startMachine(id);
    await worker.publish(`${id}.test`, machine);
    await edge.routes(`${id}.test`, id);
    if (id === "dead") machine.kill();
  }
  await worker.put("/v1/apps/shop", { name: HTML });
  await until("a request to the killed machine is refused", async () => {
    const { status, headers } = await edge.request("dead.test", "/checkout?private-query");
    failedRequestId = String(headers["x-request-id"]);
    if (status === 200) return false;
    return (await callAsAdmin("GET", `/v1/requests/${failedRequestId}`)).includes("connect-failed");
  });
  await runSql("UPDATE machines SET region = 'poison' WHERE id = ?", poisoned);
  await edge.logged("change-held");
  // The history records only changes that arrive after the new table thread has loaded its table.
  await edge.logged("table-replaced");
  await worker.put("/v1/hostnames/later.test", { app: "shop" });
  await edge.routes("later.test", "shop");
  await runSql("UPDATE machines SET region = ? WHERE id = 'shop'", HTML);
}

/** Publishes the app `markup` with HTML in its fields. Returns the ID of a request with HTML in its path. */
async function publishMarkup(): Promise<string> {
  const script = "javascript:alert(1)";
  const settings = {
    routes: [
      { match: { path_prefix: `/${htmlFor("rule")}` }, redirect: { path: "/<img src=x>" } },
      { match: { path: "/fixed" }, respond: { body: HTML, headers: { note: htmlFor("header") } } },
      { match: { path: "/moved" }, redirect: { path: "/new" } },
      { match: { query: { [HTML]: script } }, respond: { body: HTML } },
    ],
    response_headers: { "x-note": HTML },
    error_pages: { default: HTML },
    preferred_regions: [htmlFor("setting"), script],
  };
  const machine = await cluster.startMachine("markup");
  await worker.put("/v1/apps/markup", { name: htmlFor("name"), settings });
  await worker.put("/v1/hostnames/markup.test", { app: "markup" });
  const document = { ...(machine.document("markup") as object), region: htmlFor("region") };
  await worker.put("/v1/machines/markup", document);
  await edge.routes("markup.test", "markup");

  // The object API rejects HTML in these fields, but a platform can copy it into them with SQL.
  const id = htmlFor("machine");
  const insert = (table: string, columns: string, ...values: string[]) =>
    runSql(
      `INSERT INTO ${table} (node_id, ${columns}) VALUES ('worker'${", ?".repeat(values.length)})`,
      ...values,
    );
  await insert("hostnames", "hostname, app_id", htmlFor("hostname"), "markup");
  await insert("machines", "id, app_id, state", id, "markup", htmlFor("state"));
  // The history omits the checks that arrive in the same batch as their new machine.
  await until("the history has the machine", async () => {
    return (await callAsAdmin("GET", "/v1/history?app=markup")).includes(id);
  });
  const checkColumns = "machine_id, service, name, status";
  await insert("checks", checkColumns, id, "@label", "version", htmlFor("version"));
  await insert("checks", checkColumns, id, "", "up", htmlFor("check"));
  const status = printRecord(Date.now(), { state: "failed", reason: htmlFor("acme") });
  await runSql(
    "INSERT INTO patina_certificates (name, kind, record) VALUES ('markup.test', 'status', ?)",
    status,
  );

  const issuer = await makeCustomCertificate({ subject: `CN=${htmlFor("issuer")}` });
  const leaf = await makeCustomCertificate({ subject: "CN=leaf", issuer, names: ["markup.test"] });
  const certificate = leaf.pem + issuer.pem + leaf.keyPem;
  const uploaded = await callAsAdmin("PUT", "/v1/certificates/markup.test", { certificate });
  expect(JSON.parse(uploaded)).not.toHaveProperty("error");

  const path = `/${htmlFor("path")}`;
  const requestId = String((await edge.request("dead.test", path)).headers["x-request-id"]);
  await until("the request is recorded", async () => {
    return (await callAsAdmin("GET", `/v1/requests/${requestId}`)).includes(path);
  });
  // The list of apps is reloaded only every ten seconds.
  await until("the edge has the hostname", async () => {
    return (await callAsAdmin("GET", "/v1/search?q=markup")).includes(htmlFor("hostname"));
  });
  return requestId;
}

/** Returns an HTML element that names the field in which it is stored. */
function htmlFor(field: string): string {
  return `<img/src=x/alt=${field}>`;
}

function countInjected({ page }: DashboardTab): Promise<number> {
  return page.locator("#injected, img[src^=x], iframe, a[href^=javascript]").count();
}

async function runSql(sql: string, ...params: string[]): Promise<void> {
  expect(await worker.api("POST", "/v1/transactions", [[sql, params]])).toMatchObject({
    status: 200,
  });
}

async function open(host: TestHost): Promise<DashboardTab> {
  const tab = await DashboardTab.open(browser, `http://${host.apiAddress}/`);
  tabs.push(tab);
  return tab;
}

async function signIn(token: string): Promise<DashboardTab> {
  const tab = await open(edge);
  await tab.enterToken(token);
  await tab.page.getByRole("navigation").waitFor();
  return tab;
}

async function createToken(name: string, grant: object): Promise<string> {
  const text = await callAsAdmin("POST", "/v1/tokens", { name, ...grant });
  return (JSON.parse(text) as { token: string }).token;
}

async function callAsAdmin(method: string, path: string, body?: object): Promise<string> {
  const headers = { authorization: `Bearer ${ADMIN_TOKEN}` };
  const json = body === undefined ? {} : { body: JSON.stringify(body) };
  return (await send(edge.ports.api, path, { method, headers, ...json })).text;
}
