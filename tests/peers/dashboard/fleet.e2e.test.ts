/**
 * Uses the dashboard in headless Chromium on a cluster from `patina init`: the edges `first` and `second`, and
 * a worker host that publishes sites from its `sites` directory.
 */
import { once } from "node:events";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Browser } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import type { Fleet } from "#proxy/control/monitoring/dashboard/api-schemas.ts";
import { needs } from "../../support/peer-tests.ts";
import { send, until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";
import { DashboardTab, launchBrowser } from "./browser-fixture.ts";

const EDGES = ["first", "second"];
const WILDCARD_URL = "https://Kiosk.Bücher.test:8443/regal?seite=2";
const backend = createServer((request, response) => {
  response.statusCode = request.url?.startsWith("/broken") ? 500 : 200;
  response.end();
});
const tabs: DashboardTab[] = [];
let cluster: TokenCluster;
let browser: Browser;
let address: string;
let failedRequestId: string;

describe("the dashboard of two edges and a worker host", needs("chromium"), () => {
  beforeAll(async () => {
    await once(backend.listen(0, "127.0.0.1"), "listening");
    address = `127.0.0.1:${(backend.address() as AddressInfo).port}`;
    browser = await launchBrowser();
    cluster = await TokenCluster.start({ edges: ["second"], workers: ["worker"] });
  }, 240_000);

  afterEach(async () => {
    const opened = tabs.splice(0);
    await Promise.all(opened.map(({ page }) => page.close()));
    expect(opened.flatMap(({ errors }) => errors)).toEqual([]);
  });

  afterAll(async () => {
    await browser?.close();
    await cluster?.[Symbol.asyncDispose]();
    backend.close().closeAllConnections();
  }, 120_000);

  test("without apps, the overview counts all hosts and the list of apps points at the sites directory", async () => {
    const tab = await signIn("#/overview");
    await tab.shows(/2 of 2 edges healthy.*1 of 1 worker host up/);
    await tab.visit("#/apps");
    await tab.shows("sites/");
  });

  test("the time labels of charts neither overlap nor leave the chart, in wide and narrow windows", async () => {
    const fleet = (await read("fleet")) as Fleet;
    const tab = await signIn("#/overview");
    const cases = [
      [1280, 43],
      [2560, 60],
      [375, 25],
      [900, 13],
    ] as const;
    for (const [width, points] of cases) {
      const time = Array.from({ length: points }, (_, at) => fleet.time + (at - points) * 5_000);
      const json = {
        ...fleet,
        series: { ...fleet.series, time, requests_per_second: time.map(() => 1) },
      };
      await tab.page.route("**/v1/fleet", (route) => route.fulfill({ json }));
      await tab.page.setViewportSize({ width, height: 800 });
      await tab.page.reload();
      const labels = await tab.timeLabels();
      const misplaced = labels.filter(
        ({ left, right, canvasWidth }, at) =>
          left < (labels[at - 1]?.right ?? 0) + 8 || right > canvasWidth,
      );
      expect({ width, misplaced }).toEqual({ width, misplaced: [] });
    }
  });

  describe("with sites", () => {
    beforeAll(publishSites, 240_000);

    test("the apps can be paged, and filtered to the unhealthy ones", async () => {
      const tab = await signIn("#/apps");
      await tab.shows("fill-00.test");
      expect(await appsOn(tab)).toHaveLength(50);
      await tab.page.getByRole("link", { name: "Next page" }).click();
      await tab.shows("shop.test");
      expect(await appsOn(tab)).not.toContain("fill-00.test");
      expect(await tab.page.getByRole("link", { name: "Next page" }).count()).toBe(0);
      await tab.page.getByLabel("Only unhealthy apps").click();
      await expect
        .poll(() => appsOn(tab), POLL)
        .toEqual(expect.arrayContaining(["books", "empty", "half.test"]));
      await tab.shows("1 of 2 machines can serve");
      await tab.shows("No machines");
      await tab.shows("Requests fail");
      expect(await appsOn(tab)).not.toContain("old.test");
      expect(await tab.accessibilityProblems()).toEqual([]);
      await tab.page.getByLabel("Search apps").fill("http://half.test/");
      await expect.poll(() => appsOn(tab), POLL).toEqual(["half.test"]);
      expect(await tab.page.getByLabel("Only unhealthy apps").isChecked()).toBe(true);
    });

    test("the search and each app field accept a URL with a Unicode name below a wildcard", async () => {
      const tab = await signIn("#/apps");
      await tab.page.getByLabel("Search apps").fill(WILDCARD_URL);
      await expect.poll(() => appsOn(tab), POLL).toEqual(["books"]);
      for (const view of ["requests", "history"]) {
        await tab.visit(`#/${view}`);
        await tab.page.getByRole("heading", { level: 1, name: view }).waitFor();
        await filter(tab, "App", WILDCARD_URL);
        await expect.poll(() => appsOn(tab), POLL).toEqual(["books"]);
      }
    });

    test("the server errors of both edges stay listed during rejections, and a status filters the list", async () => {
      const tab = await signIn("#/requests");
      const errors = tab.page.locator("section", { hasText: "Server errors" });
      for (const edge of EDGES) await errors.getByText(`/broken-${edge}`).waitFor();
      await tab.shows(/Showing 100 of \d{3} requests/);
      expect(await tab.accessibilityProblems()).toEqual([]);
      await tab.page.getByRole("link", { name: "List all" }).click();
      await tab.page.getByRole("link", { name: "Older" }).click();
      await tab.shows("/broken-first");
      await filter(tab, "Status", "401");
      const statuses = async () => [
        ...new Set(await tab.page.locator("td .badge").allTextContents()),
      ];
      await expect.poll(statuses, POLL).toEqual(["401"]);
    });

    test("the history shows the part of a site's paths that has changed, and hides a changed secret", async () => {
      writeSite("shop", shopSite("/reports", "second-secret"));
      const tab = await signIn("#/history?app=https://shop.test/");
      const change = tab.page
        .locator(".changes li", { has: tab.page.locator("del"), hasText: "/reports" })
        .first();
      expect(await change.locator("del").textContent()).toContain("/invoices");
      expect(await change.locator("ins").textContent()).toContain("/reports");
      await tab.shows("a hidden part changed");
      expect(await tab.page.locator("main").textContent()).not.toContain("-secret");
      expect(await tab.accessibilityProblems()).toEqual([]);
    });

    test("an app's page shows the region of a site's machines, and that a redirect needs none", async () => {
      const tab = await signIn("#/apps/half.test");
      const regions = tab.page.locator("td[data-title=Region]");
      await regions.first().waitFor();
      expect(await regions.allTextContents()).toEqual(["amsworker", "amsworker"]);
      await tab.visit("#/apps/old.test");
      await tab.shows("No machines needed");
      expect(await tab.page.locator("main").textContent()).not.toContain("503");
    });

    test("the page of a deleted site with an access rule reports that the app does not exist", async () => {
      const tab = await signIn("#/apps/office.test");
      await tab.shows("ip_allow");
      rmSync(cluster.platform.path("worker", "../sites/office.yaml"));
      await tab.shows("App not found");
      expect(await tab.page.locator("main").textContent()).not.toContain("access rule");
    });

    test("a request's page reports that its edge is down, also to an app's token, and the other edge names it", async () => {
      const token = await cluster.createToken({ name: "shop", scope: "app", app: "shop.test" });
      await cluster.untilStatus("second", token, 200);
      const denied = await cluster.call("worker", "GET /v1/history?app=half.test", { token });
      expect(denied).toMatchObject({ status: 403, json: { code: "TOKEN_SCOPE" } });
      const tab = await signIn(`#/requests/${failedRequestId}`, { edge: "second", token });
      const state = tab.page.locator(".connection");
      await tab.shows("/broken-second");
      await tab.page.route("**/v1/whoami", (route) =>
        route.fulfill({ status: 502, body: "Bad Gateway" }),
      );
      await state.getByText("Disconnected").waitFor();
      await tab.page.unrouteAll();
      await state.getByText("Live").waitFor();
      await cluster.stop("second");
      await state.getByText("Disconnected").waitFor();
      await tab.shows("/broken-second");
      await (await signIn("#/requests")).shows("These edges are not included: second");
    });
  });
});

const POLL = { timeout: 30_000 };

/** Publishes the sites, and sends server errors that are followed by more than a page of rejections. */
async function publishSites(): Promise<void> {
  const [deadPort] = await freePorts(1);
  const redirect = "https://shop.test";
  mkdirSync(cluster.platform.path("worker", "../sites"), { recursive: true });
  writeSite("shop", shopSite("/invoices", "first-secret"));
  writeSite("office", { hostnames: "office.test", backends: address, ip_allow: "192.0.2.0/24" });
  writeSite(
    "others",
    { hostnames: "half.test", backends: [address, `127.0.0.1:${deadPort}`] },
    { hostnames: "*.bücher.test", app: "books", backends: address },
    { hostnames: "staff.test", backends: address, basic_auth: `ada:${PASSWORD_HASH}` },
    { hostnames: "old.test", redirect },
    ...Array.from({ length: 50 }, (_, at) => ({
      hostnames: `fill-${String(at).padStart(2, "0")}.test`,
      redirect,
    })),
  );
  await cluster.call("worker", "PUT /v1/hostnames/empty.test", { body: { app: "empty" } });
  const statuses = {
    "shop.test": 200,
    "office.test": 403,
    "staff.test": 401,
    "half.test": 200,
    "a.xn--bcher-kva.test": 200,
    "fill-49.test": 308,
  };
  for (const edge of EDGES) {
    for (const [host, status] of Object.entries(statuses))
      await until(
        `${edge} serves ${host}`,
        async () => (await visit(edge, host)).status === status,
      );
  }
  await until("the edge has tried the dead backend", async () => {
    await visit("first", "half.test");
    return JSON.stringify(await read("search?unhealthy=true")).includes("half.test");
  });
  await until("the edge reports the app's errors", async () => {
    await visit("first", "a.xn--bcher-kva.test", "/broken");
    return JSON.stringify(await read("search?unhealthy=true")).includes("books");
  });
  for (const edge of EDGES)
    failedRequestId = String(
      (await visit(edge, "shop.test", `/broken-${edge}`)).headers["x-request-id"],
    );
  for (const edge of EDGES) {
    for (const host of ["staff.test", "unknown.test"])
      for (let count = 0; count < 30; count++) await visit(edge, host);
  }
}

function shopSite(lastPath: string, secret: string): object {
  const paths = Object.fromEntries(["/api/v1", "/assets", lastPath].map((path) => [path, address]));
  return { hostnames: "shop.test", backends: address, paths, request_headers: { "x-key": secret } };
}

function writeSite(name: string, ...sites: object[]): void {
  const text = JSON.stringify({ sites: sites.map((site) => ({ tls: "off", ...site })) });
  writeFileSync(cluster.platform.path("worker", `../sites/${name}.yaml`), text);
}

function visit(edge: string, host: string, path = "/") {
  const { port } = splitHostPort([cluster.platform.config(edge).proxy.http].flat()[0]!);
  return send(port, path, { headers: { host } });
}

async function read(path: string): Promise<unknown> {
  return (await cluster.call("first", `GET /v1/${path}`, { token: cluster.admin })).json;
}

async function signIn(
  fragment: string,
  { edge = "first", token = cluster.admin } = {},
): Promise<DashboardTab> {
  const tab = await DashboardTab.open(
    browser,
    `http://127.0.0.1:${cluster.apiPort(edge)}/dashboard/${fragment}`,
  );
  tabs.push(tab);
  await tab.enterToken(token);
  await tab.page.getByRole("navigation").waitFor();
  return tab;
}

async function filter({ page }: DashboardTab, label: string, text: string): Promise<void> {
  await page.getByLabel(label, { exact: true }).fill(text);
  await page.keyboard.press("Enter");
}

/** Returns the distinct apps in the view's tables. */
async function appsOn({ page }: DashboardTab): Promise<string[]> {
  return [...new Set(await page.locator("td[data-title=App] a").allTextContents())];
}

/** The bcrypt hash of a password that no test sends. */
const PASSWORD_HASH = "$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG";
