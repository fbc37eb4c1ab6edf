/** Uses the dashboard's Explain view of a real edge in headless Chromium. */
import type { Browser } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { EXPLAINED_CASES, ExplainedSites } from "../../support/explained-sites.ts";
import { needs } from "../../support/peer-tests.ts";
import { DashboardTab, launchBrowser } from "./browser-fixture.ts";

const PASSWORD = "hunter2";
const BASIC = btoa(`ada:${PASSWORD}`);

let sites: ExplainedSites;
let browser: Browser;
let tab: DashboardTab;

describe("the Explain view in Chromium", needs("chromium"), () => {
  beforeAll(async () => {
    [browser, sites] = await Promise.all([launchBrowser(), ExplainedSites.start()]);
    tab = await DashboardTab.open(browser, `http://${sites.edge.apiAddress}/dashboard/#/explain`);
  }, 180_000);

  afterEach(() => expect(tab.errors).toEqual([]));

  afterAll(async () => {
    await browser.close();
    await sites.cluster.close();
  });

  test.each(EXPLAINED_CASES)(
    "ends with the result of a real request for $title",
    async ({ url, result, wrong }) => {
      await submit(url);
      const steps = tab.page.locator("ol.steps");
      await steps.locator("li").last().getByText(result).waitFor();
      expect(await steps.textContent()).not.toMatch(wrong);
    },
  );

  test.each([
    ["a URL", `http://ada:${PASSWORD}@moved.test/`, "", /responds with 302/],
    ["a header", "http://locked.test/", `Authorization: Basic ${BASIC}`, /Depends on the password/],
    ["a cookie", "http://office.test/", `Cookie: password=${PASSWORD}`, /responds with 403/],
    ["a query", `http://nas.lan/?password=${PASSWORD}`, "", /responds with 301/],
    ["a URL, with a slash", `http://ada:${PASSWORD}/x@locked.test/`, "", /port is not a number/],
  ])(
    "keeps a password in %s out of the address bar and the history",
    async (_place, url, header, result) => {
      await submit(url, header);
      await tab.shows(result);
      expect(await history()).not.toMatch(new RegExp(`${PASSWORD}|${BASIC}`));
    },
  );

  test.each([
    ["apps", "Search apps"],
    ["requests", "App"],
    ["history", "App"],
  ])("the view %s also keeps a pasted URL's secrets out of the history", async (view, label) => {
    await tab.visit(`#/${view}`);
    await tab.page.getByRole("heading", { level: 1, name: view }).waitFor();
    const input = tab.page.getByLabel(label, { exact: true });
    await input.fill(`https://ada:${PASSWORD}@locked.test/?token=${PASSWORD}`);
    await input.press("Enter");
    await tab.page.waitForURL(/=https%3A%2F%2Flocked\.test%2F$/);
    expect(await history()).not.toContain(PASSWORD);
  });

  test("shows HTTPS to a site with tls: off as a warning", async () => {
    await submit("https://plain.test/");
    await tab.shows("Problems that may affect this route");
    expect(await tab.page.locator(".problems li.critical").count()).toBe(0);
  });

  test("removes the password from a link that has one, and sends the edge no password", async () => {
    const before = tab.urls.length;
    await tab.visit(`#/explain?url=${encodeURIComponent(`http://ada:${PASSWORD}@locked.test/a`)}`);
    await tab.shows("Depends on the password");
    await tab.page.waitForURL(/url=http%3A%2F%2Flocked\.test%2Fa$/);
    expect(await history()).not.toContain(PASSWORD);
    expect(
      tab.urls
        .slice(before)
        .filter((url) => url.includes("/v1/"))
        .join(),
    ).not.toContain(PASSWORD);
    expect(await tab.accessibilityProblems()).toEqual([]);
  });
});

/** Starts from an empty view, so that no earlier result can satisfy a test. */
async function submit(url: string, header = ""): Promise<void> {
  const { page } = tab;
  await tab.visit("#/explain");
  await tab.shows("Enter a URL");
  await page.getByLabel("URL", { exact: true }).fill(url);
  if (header !== "") {
    const headers = page.getByLabel("Headers, one per line");
    if (!(await headers.isVisible())) await page.getByText("Headers and client address").click();
    await headers.fill(header);
  }
  await page.getByRole("button", { name: "Explain" }).click();
}

/** Returns the URL and the title of each entry in the tab's history, including the current one. */
async function history(): Promise<string> {
  const session = await tab.page.context().newCDPSession(tab.page);
  const { entries } = await session.send("Page.getNavigationHistory");
  await session.detach();
  expect(entries.length).toBeGreaterThan(1);
  return entries.map(({ url, title }) => `${url} ${title}`).join("\n");
}
