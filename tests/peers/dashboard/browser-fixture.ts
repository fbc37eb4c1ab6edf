/** Opens the dashboard in headless Chromium, and records its errors and requests. */
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { chromium } from "../http2/chromium.ts";
import { LIMIT_MS, until } from "../../support/request-fixture.ts";

export async function launchBrowser(): Promise<Browser> {
  const executablePath = (process.env["PATH"] ?? "")
    .split(delimiter)
    .map((directory) => join(directory, chromium ?? "chromium"))
    .find((path) => existsSync(path));
  if (executablePath === undefined) throw new Error("Chromium is not installed");
  const playwright = await import("playwright-core");
  return await playwright.chromium.launch({ executablePath });
}

/** A browser tab with separate storage. */
export class DashboardTab {
  readonly page: Page;
  /** Uncaught exceptions and console messages, which include violations of the CSP. */
  readonly errors: string[] = [];
  /** The URL of every request that the page has sent. */
  readonly urls: string[] = [];

  private constructor(page: Page) {
    this.page = page;
    page.setDefaultTimeout(LIMIT_MS / 2);
    page.on("pageerror", (error) => this.errors.push(error.stack ?? error.message));
    page.on("request", (request) => this.urls.push(request.url()));
    page.on("console", (message) => {
      // Chromium logs every failed request. The page displays those of the API, and tests cause some.
      const isApiFailure =
        message.text().startsWith("Failed to load") && message.location().url.includes("/v1/");
      if (!isApiFailure) this.errors.push(message.text());
    });
  }

  static async open(browser: Browser, url: string): Promise<DashboardTab> {
    const tab = new DashboardTab(await browser.newPage({ viewport: DESKTOP }));
    await tab.page.addInitScript(RECORD_LABELS);
    await tab.page.goto(url);
    return tab;
  }

  /** Submits the login form with the keyboard. */
  async enterToken(token: string): Promise<void> {
    await this.page.getByLabel("API token").fill(token);
    await this.page.keyboard.press("Enter");
  }

  /** Follows a link such as `#/apps`. */
  async visit(fragment: string): Promise<void> {
    await this.page.goto(new URL(fragment, this.page.url()).href);
  }

  /** Waits until the page shows the text. */
  async shows(text: string | RegExp): Promise<void> {
    await this.page.getByText(text).filter({ visible: true }).first().waitFor();
  }

  /** Waits until the first chart has time labels, and returns their extents in pixels, from left to right. */
  async timeLabels(): Promise<{ left: number; right: number; canvasWidth: number }[]> {
    const labels = `document.querySelector(".plot:not([data-empty]) canvas")?.timeLabels`;
    await until("the chart has time labels", () => this.page.evaluate(`${labels}?.length > 0`));
    return await this.page.evaluate(labels);
  }

  /** Returns axe's findings and any sideways scrolling, on a light desktop and a dark phone. */
  async accessibilityProblems(): Promise<string[]> {
    const { page } = this;
    const problems: string[] = [];
    if ((await page.evaluate("typeof axe")) === "undefined") {
      const path = createRequire(import.meta.url).resolve("axe-core/axe.min.js");
      await page.evaluate(readFileSync(path, "utf8"));
    }
    for (const [colorScheme, viewport] of SCREENS) {
      await page.setViewportSize(viewport);
      await page.emulateMedia({ colorScheme });
      await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
      const found = await page.evaluate<string[]>(FIND_PROBLEMS);
      problems.push(...found.map((problem) => `${colorScheme}: ${problem}`));
    }
    return problems;
  }
}

const DESKTOP = { width: 1280, height: 800 };
const SCREENS = [
  ["dark", { width: 375, height: 700 }],
  ["light", DESKTOP],
] as const;
/** Runs in the page, and stores on each canvas the centred times that it shows. */
const RECORD_LABELS = `{
  const { prototype } = CanvasRenderingContext2D;
  const { clearRect, fillText } = prototype;
  prototype.clearRect = function (...args) {
    this.canvas.timeLabels = [];
    clearRect.apply(this, args);
  };
  prototype.fillText = function (text, x, y) {
    const half = this.measureText(text).width / 2;
    const label = { text, left: x - half, right: x + half, canvasWidth: this.canvas.width };
    if (text.includes(":")) this.canvas.timeLabels.push(label);
    fillText.call(this, text, x, y);
  };
}`;
/** Runs in the page. It is a string because the tests are compiled without DOM types. */
const FIND_PROBLEMS = `axe.run({ preload: false }).then(({ violations }) => [
  ...violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => id + " " + html)),
  ...(document.documentElement.scrollWidth > innerWidth ? ["the page scrolls sideways"] : []),
])`;
