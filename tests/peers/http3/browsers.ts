/** Controls a headless Chromium or Firefox that resolves every `.test` name to the loopback address. */
import { execFileSync, spawn, type StdioOptions } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";

export type BrowserName = "chromium" | "firefox";

interface BrowserOptions {
  readonly caFile: string;
  /** The certificate that the browser presents to any server that requests one. */
  readonly client: { readonly cert_file: string; readonly key_file: string };
  /** The hostnames for which Chromium accepts the private CA over QUIC. */
  readonly hostnames: readonly string[];
  /** Overrides Chromium's `User-Agent` and removes its client hints, as the device mode of DevTools does. */
  readonly userAgent?: string;
}

export interface Browser extends AsyncDisposable {
  /** Navigates, and waits until the page has loaded. */
  open(url: string): Promise<void>;
  /** Returns the awaited value of an expression, which must be representable as JSON. */
  evaluate(expression: string): Promise<unknown>;
}

type Page = Omit<Browser, typeof Symbol.asyncDispose>;
type Launch = (
  command: string,
  args: readonly string[],
  stdio: StdioOptions,
) => ReturnType<typeof spawn>;

export async function startBrowser(name: BrowserName, options: BrowserOptions): Promise<Browser> {
  await using stack = new AsyncDisposableStack();
  const home = mkdtempSync(join(tmpdir(), "patina-browser-"));
  stack.defer(() => rmSync(home, { recursive: true, force: true, maxRetries: 10 }));
  const launch: Launch = (command, args, stdio) => {
    const env = { ...process.env, HOME: home, TMPDIR: home };
    const child = spawn(command, args, { stdio, env, detached: true });
    const exited = once(child, "exit");
    stack.defer(async () => {
      if (child.pid !== undefined && child.exitCode === null) process.kill(-child.pid, "SIGKILL");
      await exited;
    });
    return child;
  };
  const page = await (name === "chromium" ? startChromium : startFirefox)(home, launch, options);
  const owned = stack.move();
  return { ...page, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}

/** Uses the DevTools protocol. */
async function startChromium(home: string, launch: Launch, options: BrowserOptions): Promise<Page> {
  createNssDatabase(join(home, ".pki", "nssdb"), options);
  mkdirSync(join(home, "Default"));
  const exceptions = { auto_select_certificate: { "*,*": { setting: { filters: [{}] } } } };
  const preferences = { profile: { content_settings: { exceptions } } };
  writeFileSync(join(home, "Default", "Preferences"), JSON.stringify(preferences));
  const flags = [
    ...CHROMIUM_FLAGS,
    `--user-data-dir=${home}`,
    // The port is unused, so Chromium still discovers HTTP/3 through Alt-Svc.
    `--origin-to-force-quic-on=${options.hostnames.map((name) => `${name}:1`).join()}`,
  ];
  const { stdio } = launch("chromium", flags, ["ignore", "ignore", "ignore", "pipe", "pipe"]);
  const input = stdio[3] as Writable;
  const output = stdio[4] as Readable;
  const calls = new Calls((text) => input.write(`${text}\0`));
  let partial = "";
  for (const pipe of [input, output]) pipe.on("error", (error) => calls.fail(error));
  output.setEncoding("utf8").on("data", (text: string) => {
    const messages = (partial + text).split("\0");
    partial = messages.pop() ?? "";
    for (const message of messages) calls.receive(message);
  });
  const target = await calls.send<object>("Target.createTarget", { url: "about:blank" });
  const session = await calls.send<object>("Target.attachToTarget", { ...target, flatten: true });
  await calls.send("Page.enable", {}, session);
  const { userAgent } = options;
  if (userAgent !== undefined) {
    await calls.send("Emulation.setUserAgentOverride", { userAgent }, session);
  }
  await calls.send("Browser.setDownloadBehavior", { behavior: "allow", downloadPath: home });
  return {
    async open(url) {
      const loaded = calls.nextEvent("Page.loadEventFired");
      await calls.send("Page.navigate", { url }, session);
      await loaded;
    },
    async evaluate(source) {
      const params = { expression: asJson(source), awaitPromise: true };
      return valueOf(await calls.send("Runtime.evaluate", params, session));
    },
  };
}

/** Uses WebDriver BiDi. */
async function startFirefox(home: string, launch: Launch, options: BrowserOptions): Promise<Page> {
  createNssDatabase(home, options);
  const lines = Object.entries(FIREFOX_PREFERENCES).map(
    (pair) => `user_pref(${JSON.stringify(pair).slice(1, -1)});\n`,
  );
  writeFileSync(join(home, "user.js"), lines.join(""));
  const flags = ["--headless", "--no-remote", "--profile", home, "--remote-debugging-port", "0"];
  const stderr = launch("firefox-esr", flags, ["ignore", "ignore", "pipe"]).stderr as Readable;
  let address: string | undefined;
  for await (const line of createInterface(stderr)) {
    if ((address = /ws:\/\/\S+/.exec(line)?.[0]) !== undefined) break;
  }
  if (address === undefined) throw new Error("Firefox exited before it accepted commands");
  stderr.resume();
  const socket = new WebSocket(`${address}/session`);
  await once(socket, "open");
  const calls = new Calls((text) => socket.send(text));
  socket.addEventListener("message", ({ data }) => calls.receive(String(data)));
  await calls.send("session.new", { capabilities: {} });
  const target = await calls.send<object>("browsingContext.create", { type: "tab" });
  const { context } = target as { context: string };
  return {
    open: (url) => calls.send("browsingContext.navigate", { context, url, wait: "complete" }),
    async evaluate(source) {
      const params = { expression: asJson(source), target: { context }, awaitPromise: true };
      return valueOf(await calls.send("script.evaluate", params));
    },
  };
}

function createNssDatabase(directory: string, { caFile, client }: BrowserOptions): void {
  mkdirSync(directory, { recursive: true });
  const run = (command: string, ...args: string[]) =>
    execFileSync(command, args, { cwd: directory, stdio: "pipe" });
  const files = ["-in", client.cert_file, "-inkey", client.key_file, "-out", "client.p12"];
  run("openssl", "pkcs12", "-export", "-passout", "pass:", ...files);
  run("certutil", "-d", "sql:.", "-N", "--empty-password");
  run("certutil", "-d", "sql:.", "-A", "-n", "ca", "-t", "C,,", "-i", caFile);
  run("pk12util", "-d", "sql:.", "-W", "", "-i", "client.p12");
}

function asJson(source: string): string {
  return `(async () => JSON.stringify((await (${source})) ?? null))()`;
}

function valueOf({ result, exceptionDetails }: Evaluation): unknown {
  if (exceptionDetails !== undefined) throw new Error(JSON.stringify(exceptionDetails));
  return JSON.parse(result.value);
}

interface Evaluation {
  readonly result: { readonly value: string };
  readonly exceptionDetails?: object;
}

/** Matches responses to commands. Both protocols have the same envelope. */
class Calls {
  readonly #write: (text: string) => void;
  /** The keys are command IDs and event names. */
  readonly #pending = new Map<unknown, PromiseWithResolvers<unknown>>();
  #lastId = 0;

  constructor(write: (text: string) => void) {
    this.#write = write;
  }

  send<Result = void>(method: string, params: object, envelope: object = {}): Promise<Result> {
    const id = ++this.#lastId;
    this.#write(JSON.stringify({ ...envelope, id, method, params }));
    return this.#expect(id) as Promise<Result>;
  }

  nextEvent(method: string): Promise<unknown> {
    return this.#expect(method);
  }

  receive(text: string): void {
    const { id, method, result, error } = JSON.parse(text) as Record<string, unknown>;
    const pending = this.#pending.get(id ?? method);
    this.#pending.delete(id ?? method);
    if (error === undefined) pending?.resolve(result);
    else pending?.reject(new Error(text));
  }

  fail(error: Error): void {
    for (const { reject } of this.#pending.values()) reject(error);
  }

  #expect(key: unknown): Promise<unknown> {
    return this.#pending.getOrInsertComputed(key, () => Promise.withResolvers()).promise;
  }
}

const CHROMIUM_FLAGS = [
  "--headless",
  "--no-sandbox",
  "--disable-gpu",
  "--no-first-run",
  "--no-proxy-server",
  "--disable-background-networking",
  "--disable-component-update",
  "--remote-debugging-pipe",
  "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND",
];

const FIREFOX_PREFERENCES = {
  "network.dns.forceResolve": "127.0.0.1",
  "network.dns.native_https_query": false,
  "network.trr.mode": 5,
  "network.proxy.type": 0,
  "network.manage-offline-status": false,
  "network.captive-portal-service.enabled": false,
  "network.connectivity-service.enabled": false,
  "network.http.http3.disable_when_third_party_roots_found": false,
  "security.default_personal_cert": "Select Automatically",
  "browser.download.alwaysOpenPanel": false,
};
