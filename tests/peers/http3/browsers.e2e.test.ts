/** Runs the scenarios of `browser-page.js` in real browsers, over HTTP/2 and over HTTP/3. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { dirname, join } from "node:path";
import { pipeline } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { hashSync } from "bcryptjs";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { BrowserMachine } from "./browser-machine.ts";
import { type Browser, type BrowserName, startBrowser } from "./browsers.ts";
import { Http3Edge } from "./edge-fixture.ts";

const twice = (result: unknown) => [result, result];
const EXPECTED = {
  "many resources load during a download": 120,
  "an upload is accepted": "200 3000000",
  "the machine rejects an upload": "403 no",
  "the edge rejects an upload": 413,
  "an upload is cancelled": "AbortError",
  "a large upload is accepted": "200 12000000",
  "large uploads get early responses, and reach the machine once": [
    "200 request 1",
    "403 request 1",
    "500 request 1",
  ],
  "a paused download continues": 5e6,
  "an event stream stays open": ["first", "second"],
  "requests without a body are not chunked": twice(["none", "none", "none"]),
  "a long URL is rejected": twice(414),
  "a very long URL ends only its own request": twice(431),
  "basic authentication": twice([401, "200 ada"]),
  "forward authentication": twice([403, "200 alice"]),
  "a required client certificate": twice("200 certificate"),
  "an optional client certificate": twice("200 certificate"),
  "two apps on one certificate": twice(["site", "other"]),
};
const APPS = ["site", "other", "large", "sso", "required", "optional"];
const hostnameOf = (app: string, version: number): string => `${app}-h${version}.test`;
const hostnamesOf = (version: number): string[] => APPS.map((app) => hostnameOf(app, version));

/** Firefox is slow to start, so only `npm run test:full` uses it. */
const BROWSERS = IS_FULL ? (["chromium", "firefox"] as const) : (["chromium"] as const);

describe("a browser", needs("nss-tools", ...BROWSERS), () => {
  let certificates: TestCertificates;
  let edge: Http3Edge;
  beforeAll(async () => {
    certificates = await TestCertificates.create();
    const { certificatePem, keyPem } = await certificates.issueClient();
    certificates.replace(certificates.files("ca").cert_file, certificates.authority);
    certificates.replace(certificates.files("client").cert_file, certificatePem);
    certificates.replace(certificates.files("client").key_file, keyPem);
    edge = await Http3Edge.start({
      // With one certificate, Firefox would send the requests of both sites on one connection.
      certificates: [
        await certificates.write("h2", hostnamesOf(2)),
        await certificates.write("h3", hostnamesOf(3)),
      ],
      proxy: {
        via: "edge",
        threads: 1,
        body_timeout_ms: 150_000,
        response_timeout_ms: 150_000,
        access_log: ACCESS_LOG,
      },
    });
    await edge.publish("auth.test", { auth_from: ["sso-h2", "sso-h3"] });
  });
  // A browser's errors do not show whether the edge or the browser has ended a request.
  beforeEach(({ onTestFailed }) => {
    const startedAt = new Date().toISOString();
    onTestFailed(async () => {
      // The edge buffers its access log.
      await sleep(500);
      const lines = readFileSync(join(dirname(edge.host.configFile), ACCESS_LOG), "utf8").split(
        "\n",
      );
      const failed = lines.filter(
        (line) => line.includes('"error":') && line >= `{"time":"${startedAt}`,
      );
      process.stderr.write(
        `Failed requests:\n${failed.map((line) => line.slice(0, 600)).join("\n")}\n`,
      );
    });
  });
  afterAll(async () => {
    await edge[Symbol.asyncDispose]();
    certificates.remove();
  });

  const cases = BROWSERS.flatMap((name) =>
    [2, 3].flatMap((version) => [false, true].map((isUpgraded) => ({ name, version, isUpgraded }))),
  );
  test.each(cases)(
    "$name gets the expected results over HTTP/$version (with an upgrade: $isUpgraded)",
    async ({ name, version, isUpgraded }) => {
      const machine = new BrowserMachine();
      edge.listener = (request, response) => void machine.respond(request, response);
      const publish = (app: string, settings: object = {}) =>
        edge.publish(hostnameOf(app, version), { http3: version === 3, ...settings });
      for (const app of ["other", "large", "required", "optional"]) await publish(app);
      await publish("sso", { forward_auth: { app: "auth", path: "/verify" }, ...OPEN_PATHS });
      await publish("site", { basic_auth: [USER], body_bytes_max: 3.5e6, ...OPEN_PATHS });
      await using browser = await startBrowser(name, {
        caFile: certificates.files("ca").cert_file,
        client: certificates.files("client"),
        hostnames: hostnamesOf(version),
      });
      await browser.open(`https://${hostnameOf("site", version)}:${edge.port}/open/page`);
      for (const app of APPS) await untilVersion(browser, app, version);
      // The browser now remembers the advertisements of these two apps.
      const ca = certificates.authority;
      await publish("required", { client_certificates: ca });
      await publish("optional", { client_certificates: [{ ca, optional: true }] });
      machine.versions.clear();
      await browser.evaluate("startScenarios()");
      expect(machine.versions).toContain(`${version}.0`);
      if (isUpgraded) {
        await edge.upgrade();
        // The old process sends its final GOAWAY after a second.
        await sleep(2_500);
      }
      machine.release();
      expect(await browser.evaluate("finishScenarios()")).toEqual(EXPECTED);
      // Only over TCP does Chromium read an early response before its upload has finished.
      expect([...machine.earlyVersions]).toEqual([name === "chromium" ? "2.0" : `${version}.0`]);
      // The remaining scenarios replace the page's connections, so they cannot run with the others.
      if (isUpgraded) {
        const isLimited = name === "firefox" && version === 3;
        // The old process diverts a browser that has fallen behind to TCP.
        if (!isLimited) await untilVersion(browser, "site", version);
        machine.versions.clear();
        const count = isLimited ? FIREFOX_STREAMS : 280;
        expect(await browser.evaluate(`openStreams(${count})`)).toBe(count);
        expect(machine.counts.get("/endless")).toBe(count);
        // After a GOAWAY, Firefox may prefer the TCP connection of its first visit.
        if (!isLimited) expect([...machine.versions]).toEqual([`${version}.0`]);
      } else {
        // The page's first TCP connection is still open, and is also older than this setting.
        await publish("site", { client_certificates: ca });
        expect(await browser.evaluate(`identify("site")`)).toBe("200 certificate");
      }
    },
  );

  /** Starts a browser that has switched to the HTTP version, by default 3, for the app `site`. */
  async function openSite(
    name: BrowserName,
    machine: BrowserMachine,
    {
      version = 3,
      on = edge,
      ...options
    }: { userAgent?: string; version?: number; on?: Http3Edge } = {},
  ): Promise<Browser> {
    on.listener = (request, response) => void machine.respond(request, response);
    await on.publish(hostnameOf("site", version), { http3: version === 3 });
    await using stack = new AsyncDisposableStack();
    const files = {
      caFile: certificates.files("ca").cert_file,
      client: certificates.files("client"),
    };
    const browser = stack.use(
      await startBrowser(name, { ...files, hostnames: hostnamesOf(version), ...options }),
    );
    await browser.open(`https://${hostnameOf("site", version)}:${on.port}/open/page`);
    await untilVersion(browser, "site", version);
    stack.move();
    return browser;
  }

  test("chromium sends its certificate although a spare connection is older than the setting", async () => {
    const machine = new BrowserMachine();
    const hostname = hostnameOf("site", 2);
    const loaded = Promise.withResolvers<void>();
    const handshakes: Promise<unknown>[] = [];
    let count = 0;
    // A navigation opens two connections. Chromium keeps the second if its handshake finishes late.
    const forward = async (socket: Socket) => {
      const upstream = connect(edge.port, "127.0.0.1");
      const closed = once(socket, "close").catch(() => "reset");
      if ((count += 1) === 2) {
        const finished = once(upstream, "data").then(() => once(socket, "data"));
        upstream.pause();
        handshakes.push(Promise.race([finished, closed]).catch(() => "reset"));
        await loaded.promise;
      }
      await Promise.allSettled([pipeline(socket, upstream), pipeline(upstream, socket)]);
    };
    await using line = createServer((socket) => void forward(socket));
    await once(line.listen(0, "127.0.0.1"), "listening");
    edge.listener = (request, response) => void machine.respond(request, response);
    await edge.publish(hostname, { http3: false });
    await using browser = await startBrowser("chromium", {
      caFile: certificates.files("ca").cert_file,
      client: certificates.files("client"),
      hostnames: [hostname],
    });
    await browser.open(`https://${hostname}:${(line.address() as AddressInfo).port}/open/page`);
    loaded.resolve();
    await Promise.all(handshakes);
    await edge.publish(hostname, { http3: false, client_certificates: certificates.authority });
    expect(await browser.evaluate(`identify("site")`)).toBe("200 certificate");
  });

  test.each([2, 3])(
    "chromium loses and repeats no request of a busy page during an upgrade over HTTP/%i",
    async (version) => {
      const machine = new BrowserMachine();
      await using browser = await openSite("chromium", machine, { version });
      await browser.evaluate(START_REQUESTS);
      const from = edge.host.log.length;
      await edge.upgrade();
      await edge.host.logged("upgrade-done", { from });
      // Both phases of the old process's GOAWAY schedule take about three seconds.
      await sleep(3_500);
      expect(await browser.evaluate("stopRequests()")).toEqual([]);
      expect([...machine.counts].filter(([path, n]) => path.startsWith("/busy") && n > 1)).toEqual(
        [],
      );
      await untilVersion(browser, "site", version);
    },
  );

  test("chromium loses and repeats no request of a busy page while a stop moves it off HTTP/3", async () => {
    // The edge still accepts TCP during this wait, and so stands in for the hostname's other edges.
    await using stopping = await Http3Edge.start({
      certificates: [await certificates.write("stopping", hostnamesOf(3))],
      proxy: { via: "edge", threads: 1, drain_wait_ms: 100_000 },
    });
    const machine = new BrowserMachine();
    await using browser = await openSite("chromium", machine, { on: stopping });
    await browser.evaluate(START_REQUESTS);
    stopping.host.signal("SIGTERM");
    await until(
      "the page uses TCP",
      async () => (await browser.evaluate(`versionOf("site")`)) === "2.0",
    );
    // Both phases of the GOAWAY schedule take about three seconds.
    await sleep(3_500);
    expect(await browser.evaluate("stopRequests()")).toEqual([]);
    expect([...machine.counts].filter(([path, n]) => path.startsWith("/busy") && n > 1)).toEqual(
      [],
    );
  });

  test.each(BROWSERS)(
    "%s does not retry a POST whose response the machine aborts",
    async (name) => {
      const machine = new BrowserMachine();
      await using browser = await openSite(name, machine);
      expect(await browser.evaluate(`post("/open/aborted", 1)`)).toMatch(/Error$/);
      expect(machine.counts.get("/aborted")).toBe(1);
    },
  );

  test.runIf(IS_FULL)(
    "firefox opens twice as many concurrent requests as the stream limit",
    async () => {
      const machine = new BrowserMachine();
      await using browser = await openSite("firefox", machine);
      machine.versions.clear();
      expect(await browser.evaluate(`openStreams(${FIREFOX_STREAMS})`)).toBe(FIREFOX_STREAMS);
      expect(machine.counts.get("/endless")).toBe(FIREFOX_STREAMS);
      expect([...machine.versions]).toEqual(["3.0"]);
    },
  );

  test("chromium gets the rejection of an upload although its User-Agent is overridden", async () => {
    const machine = new BrowserMachine();
    await using browser = await openSite("chromium", machine, { userAgent: "DesktopApp/1.0" });
    machine.release();
    for (let round = 0; round < 3; round += 1) {
      expect(await browser.evaluate(`post("/open/held/rejected", 4e6)`)).toBe("403 no");
    }
  });
});

async function untilVersion(browser: Browser, app: string, version: number): Promise<void> {
  const isSwitched = async () => (await browser.evaluate(`versionOf("${app}")`)) === `${version}.0`;
  await until(`${app} is reached over HTTP/${version}`, isSwitched);
}

/** Starts GETs and POSTs, both in reaction to responses and from a timer. */
const START_REQUESTS = `(() => {
  const [errors, pending] = [[], new Set()];
  let [count, isOver] = [0, false];
  const send = () => {
    const options = count % 2 === 0 ? {} : { method: "POST", body: "x".repeat(2000) };
    const done = fetch("/open/busy/" + count++, options)
      .then((response) => (response.ok ? response.text() : errors.push(response.status)))
      .catch((error) => errors.push(String(error)))
      .finally(() => pending.delete(done));
    pending.add(done);
    return done;
  };
  const loop = () => isOver || send().then(() => setTimeout(loop, 20));
  for (let at = 0; at < 4; at += 1) loop();
  const timer = setInterval(() => pending.size < 100 && send(), 20);
  globalThis.stopRequests = async () => {
    isOver = true;
    clearInterval(timer);
    await Promise.all(pending);
    return errors;
  };
})()`;
const ACCESS_LOG = "access.log";
const USER = `ada:${hashSync("secret", 4)}`;
/** Twice the stream limit. Firefox opens no second HTTP/3 connection for the requests that it retries. */
const FIREFOX_STREAMS = 256;
const OPEN_PATHS = { auth_public_paths: ["/open"] };
