/**
 * Times the dashboard on a large edge in headless Chromium, from opening a link to an app search
 * with an empty browser cache until the app is shown. The search text matches only the last app and
 * is not a complete name, so every table is scanned.
 */
import { launchBrowser } from "#tests/peers/dashboard/browser-fixture.ts";
import { chromium } from "#tests/peers/http2/chromium.ts";
import { ADMIN_HEADERS, ADMIN_TOKEN } from "../support/admin-token.ts";
import { LocalCluster } from "../support/local-cluster.ts";
import type { BenchContext, FigureSpec, Sample } from "../support/measure.ts";
import { appIdOf, hostnameOf, startLargeEdge } from "./large-edge.ts";

const IN_BROWSER = "dashboard load and app search";
const IN_API = "app search, API only";

export const DASHBOARD_FIGURES: readonly FigureSpec[] = [
  { name: IN_BROWSER, unit: "ms", target: { atMost: 1_000 } },
  { name: IN_API, unit: "ms" },
];

export async function measureDashboard(context: BenchContext): Promise<Sample[]> {
  const { flags, stack, runs } = context;
  const machines = Number(flags.get("machines") ?? 1_000_000);
  const apps = Math.min(machines, Number(flags.get("apps") ?? 200_000));
  const cluster = await LocalCluster.create(context);
  // No request is sent to these machines.
  const edge = await startLargeEdge(cluster, { apps, machines, address: "127.0.0.1:9" });
  context.note(`the dashboard's edge has ${machines} machines in ${apps} apps`);
  if (chromium === null) context.note("Chromium is not installed, so only the API is measured");
  const browser = chromium === null ? null : stack.use(await launchBrowser());
  const text = appIdOf(apps - 1).slice(1);
  const samples: Sample[] = [];
  while (samples.length < runs) {
    const sample: Record<string, number> = {};
    if (browser !== null) {
      await using page = await browser.newPage();
      // The tab is already signed in, so that the time does not include the login form.
      await page.addInitScript(`sessionStorage.setItem("patina-token", "${ADMIN_TOKEN}")`);
      const startedMs = performance.now();
      await page.goto(`http://127.0.0.1:${edge.apiPort}/dashboard/#/apps?q=${text}`);
      await page.evaluate(untilShown(hostnameOf(apps - 1)));
      sample[IN_BROWSER] = performance.now() - startedMs;
    }
    const path = `/v1/search?q=${text}`;
    const startedMs = performance.now();
    const { body } = await edge.api.request({ method: "GET", path, headers: ADMIN_HEADERS });
    const found = await body.text();
    sample[IN_API] = performance.now() - startedMs;
    if (!found.includes(hostnameOf(apps - 1))) throw new Error(`the search returned ${found}`);
    samples.push(sample);
  }
  return samples;
}

/** Returns a script that checks every frame. Playwright's own waits poll up to 500 ms apart. */
function untilShown(text: string): string {
  return `new Promise((resolve, reject) => {
    setTimeout(() => reject(new Error("the page shows: " + document.body.innerText)), 20000);
    const check = () =>
      document.body.innerText.includes("${text}") ? resolve() : requestAnimationFrame(check);
    check();
  })`;
}
