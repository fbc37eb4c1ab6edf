/**
 * Fuzzes the isolation between two customers on real edges.
 *
 * In each case, the hostile customer writes settings, hostnames and machines with its app tokens, and
 * sends awkward requests. The protected apps must behave as before, and the steps of each shared thread
 * must stay within a budget. Cases are independent, because the operator resets the customer's apps.
 * Each case then lets two users browse a third customer's cached site while it changes.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { TestClient } from "#proxy/testing/test-client.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import type { SharedThread, Steps } from "../step-counter.ts";
import { intrusion, ownRequests, REPLAY_HEADER } from "./awkward-requests.ts";
import { valueOf } from "./hostile-settings.ts";
import { hostileWrites, type HostileWrite } from "./hostile-writes.ts";
import { attackingRules, ENTRY_HOST, PartnerApp } from "./partner-app.ts";
import { ADMIN, asOperator, callApi, Platform, serve, settle } from "./platform.ts";
import { ProtectedApps, SECRET_HEADER } from "./protected-apps.ts";
import { SharedPortal } from "./shared-portal.ts";
import { OWN_APPS, Vocabulary } from "./vocabulary.ts";

/** Number of cases after which every setting has been written. */
export const CASES_PER_SWEEP = 8;
/** Number of cases in a sweep that share the settings among them. The others look for collisions. */
const SETTING_CASES = 6;

export class TenantFuzzer {
  /** Counts of API and proxy responses by status, and the largest used share of each budget in percent. */
  readonly tally: Record<string, number> = {};
  readonly #platform: Platform;
  readonly #protected: ProtectedApps;
  readonly #portal: SharedPortal;
  readonly #partner: PartnerApp;
  readonly #ownAddress: string;
  readonly #tokens = new Map<string, string>();
  /** The objects that the last case has written, and the edge on which it did. */
  #written: { readonly edge: TestHost; readonly paths: Set<string> } | null = null;
  #markers = 0;
  /** The hostile requests that have received a protected response, for example from the cache. */
  readonly #leaks: string[] = [];

  private constructor(parts: {
    platform: Platform;
    apps: ProtectedApps;
    portal: SharedPortal;
    partner: PartnerApp;
    ownAddress: string;
  }) {
    this.#platform = parts.platform;
    this.#protected = parts.apps;
    this.#portal = parts.portal;
    this.#partner = parts.partner;
    this.#ownAddress = parts.ownAddress;
  }

  static async start(stack: TestStack, regions: 1 | 2): Promise<TenantFuzzer> {
    const platform = await Platform.start(stack, regions);
    const apps = await ProtectedApps.publish(stack, platform);
    const ownAddress = await startHostileServer(stack);
    const portal = await SharedPortal.publish(stack, platform);
    const partner = await PartnerApp.publish(stack, platform);
    const fuzzer = new TenantFuzzer({ platform, apps, portal, partner, ownAddress });
    for (const edge of platform.edges) await fuzzer.#renewTokens(edge);
    return fuzzer;
  }

  /** Replaces the tokens, because deleting an app revokes its tokens. */
  async #renewTokens(edge: TestHost): Promise<void> {
    for (const app of OWN_APPS) {
      const hostnames = app === "blog" ? ["**.apps.test", "*"] : ["*.apps.test"];
      const grants = { hostnames, networks: ["127.0.0.1"], loopback_ports: ["1024-65535"] };
      // The write quota follows the clock, and would make a case depend on the earlier ones.
      const quotas = { writes_per_minute: null, settings_bytes_max: null };
      const body = { name: app, scope: "app", app, ...grants, ...quotas };
      await callApi(edge, ADMIN, { method: "DELETE", path: `tokens/${app}` });
      const { text } = await asOperator(edge, { method: "POST", path: "tokens", body });
      this.#tokens.set(
        `${edge.options.name} ${app}`,
        (JSON.parse(text) as { token: string }).token,
      );
    }
  }

  /** Returns the settings that an app token may write, but for which no valid value can be generated. */
  async uncoveredSettings(): Promise<string[]> {
    const random = createPrng(1);
    const words = new Vocabulary(random);
    const uncovered: string[] = [];
    for (const name of APP_SETTINGS.names) {
      if (valueOf(name, random, words) !== undefined) continue;
      const call = { method: "PATCH", path: "apps/shop", body: { unset: [name] } } as const;
      if ((await this.#write(this.#platform.home, { ...call, app: "shop" })) !== 403)
        uncovered.push(name);
    }
    return uncovered;
  }

  /** Returns a description of the failure, or "" if the case passes. */
  async check(seed: number, index: number): Promise<string> {
    const random = createPrng([seed, index]);
    const { edges } = this.#platform;
    const edge = edges[(seed + index) % edges.length] as TestHost;
    const position = index % CASES_PER_SWEEP;
    const writes = hostileWrites({
      random,
      isCollision: position >= SETTING_CASES,
      settings: APP_SETTINGS.names.filter((_, at) => (at + seed) % SETTING_CASES === position),
      ownAddress: this.#ownAddress,
      foreignAddresses: Object.values(this.#protected.addresses),
    });
    await this.#reset(edge);
    const found =
      (await this.#checkWrites(edge, writes)) || (await this.#checkRequests(random, writes));
    const ofPortal = await this.#portal.check(random);
    this.tally["portal hit"] = this.#portal.hits;
    const problem =
      (await this.#protected.check()) ||
      (await this.#checkPartner(edge, random)) ||
      this.#leaks.splice(0).join() ||
      ofPortal ||
      found ||
      this.#stall();
    const calls = writes.map((one) => `\n  ${describe(one).slice(0, 200)}`).join("");
    return problem && `${problem}, after these calls in ${edge.options.name}:${calls}`;
  }

  /** Removes what the last case has written, and gives `shop` and `blog` a hostname and a machine. */
  async #reset(edge: TestHost): Promise<void> {
    const written = this.#written;
    for (const path of written?.paths ?? []) {
      const isKept = path === "apps/staging" && written?.edge === this.#platform.home;
      if (!isKept) await callApi(written?.edge ?? edge, ADMIN, { method: "DELETE", path });
    }
    await this.#protected.restoreStaging();
    if (written !== null) await this.#propagate(written.edge);
    await this.#renewTokens(edge);
    const paths = new Set<string>();
    this.#written = { edge, paths };
    for (const app of ["shop", "blog"]) {
      const services = [{ name: "web", address: this.#ownAddress }];
      const documents = {
        [`apps/${app}`]: app === "blog" ? { settings: { cache: true } } : {},
        [`hostnames/${app}.apps.test`]: { app },
        [`machines/${app}-1`]: { app, region: edge.options.name, state: "started", services },
      };
      for (const [path, body] of Object.entries(documents)) {
        paths.add(path);
        await asOperator(edge, { method: "PUT", path, body });
      }
    }
    await this.#propagate(edge);
  }

  async #checkWrites(edge: TestHost, writes: readonly HostileWrite[]): Promise<string> {
    await Promise.all([this.#platform.takeSteps("api"), this.#platform.takeSteps("table")]);
    const bytesByApp = new Map<string, number>();
    let bytes = 0;
    for (const write of writes) {
      const status = await this.#write(edge, write);
      if (status >= 500) return `${describe(write).slice(0, 200)} got ${status}`;
      if (status === 200 && write.method !== "POST") this.#written?.paths.add(write.path);
      const size = JSON.stringify(write.body ?? {}).length;
      const appSize = (bytesByApp.get(write.app) ?? 0) + size;
      bytesByApp.set(write.app, appSize);
      // A change to a machine may process that machine, and any other change the complete app.
      bytes += write.path.startsWith("machines/") ? size : appSize;
      await settle(edge);
    }
    await this.#propagate(edge);
    const budget = writes.length * STEPS.perWrite + bytes * STEPS.perWrittenByte;
    const api = await this.#overBudget("api", "writes", budget);
    return (await this.#overBudget("table", "writes", budget)) || api;
  }

  async #checkRequests(random: Prng, writes: readonly HostileWrite[]): Promise<string> {
    const heads = [
      ...["shop", "blog"].flatMap((app) => ownRequests(random, `${app}.apps.test`)),
      ...random.sample(ownRequests(random, "staging.test"), 3),
    ];
    const bytes = writes.reduce((sum, { body }) => sum + JSON.stringify(body ?? {}).length, 0);
    const budget = heads.length * STEPS.perRequest;
    await this.#platform.takeSteps("proxy");
    await this.#send(heads);
    // The first requests also compile the settings.
    const firstBudget = budget + bytes * STEPS.perCompiledByte;
    const first = await this.#overBudget("proxy", "first requests", firstBudget);
    const later = await this.#checkLaterRequests(heads, { budget, firstBudget });
    await this.#send(
      Array.from({ length: INTRUSIONS }, () => intrusion(random, this.#protected.nextPath)),
    );
    // The probes have stored this response, so the tally shows that the bank's cache is in use.
    await this.#send([STORED_REQUEST]);
    return first || later;
  }

  /**
   * Each thread compiles an app's settings on its own first request for the app. With several threads, that
   * can happen in any round. A round in which the measured thread has compiled counts as first requests,
   * and the first round in which it has not decides.
   */
  async #checkLaterRequests(
    heads: readonly string[],
    { budget, firstBudget }: { budget: number; firstBudget: number },
  ): Promise<string> {
    for (let round = 0; round <= COMPILING_ROUNDS_MAX; round += 1) {
      await this.#send(heads);
      const steps = await this.#platform.takeSteps("proxy");
      if (steps.compilations === 0 || this.#platform.threads === 1)
        return this.#describeExcess(steps, "proxy", "requests", budget);
      const problem = this.#describeExcess(steps, "proxy", "first requests", firstBudget);
      if (problem !== "") return problem;
    }
    return "the proxy threads compile unchanged settings repeatedly";
  }

  /** Routes `shop` to the partner with each of the attacking rules that the API accepts. */
  async #checkPartner(edge: TestHost, random: Prng): Promise<string> {
    const rules = attackingRules(random);
    const routes: object[] = [];
    await asOperator(edge, {
      method: "PUT",
      path: `hostnames/${ENTRY_HOST}`,
      body: { app: "shop" },
    });
    for (const rule of rules) {
      const body = { settings: { routes: [...routes, rule] } };
      const status = await this.#write(edge, {
        app: "shop",
        method: "PUT",
        path: "apps/shop",
        body,
      });
      if (status === 200) routes.push(rule);
    }
    await this.#propagate(edge);
    const heads = rules.map((_, at) => `GET /${at} HTTP/1.1\r\nhost: ${ENTRY_HOST}\r\n\r\n`);
    await this.#send(heads.flatMap((head) => this.#platform.edges.map(() => head)));
    this.tally["partner request"] = this.#partner.requests;
    return this.#partner.takeBreach();
  }

  /** Sends the requests concurrently, and divides them among the edges. */
  async #send(heads: readonly string[]): Promise<void> {
    const { edges } = this.#platform;
    const sent = heads.map(async (head, at) => {
      const client = await TestClient.connect((edges[at % edges.length] as TestHost).httpPort);
      client.write(head);
      const { status, headers } = await client.response();
      this.#count(`proxy ${status}`);
      if (headers.get("cache-status")?.includes("; hit") === true) this.#count("cache hit");
      if (headers.has(SECRET_HEADER))
        this.#leaks.push(`${head.slice(0, 200)} got a protected response`);
      client.socket.destroy();
    });
    await Promise.all(sent);
  }

  async #write(edge: TestHost, write: HostileWrite): Promise<number> {
    const token = this.#tokens.get(`${edge.options.name} ${write.app}`) ?? "";
    const { status } = await callApi(edge, token, write);
    this.#count(`API ${status}`);
    return status;
  }

  /** Waits until the writes to one edge have reached the routing tables of all edges. */
  async #propagate(from: TestHost): Promise<void> {
    await settle(from);
    const others = this.#platform.edges.filter((edge) => edge !== from);
    if (others.length === 0) return;
    const app = `marker-${(this.#markers += 1)}`;
    await asOperator(from, { method: "PUT", path: `hostnames/${app}.test`, body: { app } });
    for (const edge of others) {
      await until(
        `${app} has arrived`,
        async () => (await edge.request(`${app}.test`)).status !== 404,
      );
    }
  }

  async #overBudget(thread: SharedThread, work: string, budget: number): Promise<string> {
    return this.#describeExcess(await this.#platform.takeSteps(thread), thread, work, budget);
  }

  #describeExcess(
    { count, hottest }: Steps,
    thread: SharedThread,
    work: string,
    budget: number,
  ): string {
    const key = `% of the ${thread} thread's budget for ${work}`;
    this.tally[key] = Math.max(this.tally[key] ?? 0, Math.ceil((100 * count) / budget));
    if (count <= budget) return "";
    return `the ${work} took ${count} steps on the ${thread} thread instead of at most ${budget}, most in ${hottest}`;
  }

  #stall(): string {
    const lines = this.#platform.edges.flatMap(({ log }) => log);
    const line = lines.find(({ event }) => event === "loop-stalled" || event === "edge-failed");
    return line === undefined ? "" : `an edge logged ${JSON.stringify(line)}`;
  }

  #count(key: string): void {
    this.tally[key] = (this.tally[key] ?? 0) + 1;
  }
}

async function startHostileServer(stack: TestStack): Promise<string> {
  return await serve(stack, "127.0.0.1", ({ headers }, response) => {
    const replay = headers["fly-replay-src"] === undefined ? headers[REPLAY_HEADER] : undefined;
    if (replay !== undefined) response.setHeader("fly-replay", replay);
    response.writeHead(200, HOSTILE_HEADERS).end("hostile ".repeat(200));
  });
}

function describe({ app, method, path, body }: HostileWrite): string {
  return `${app}: ${method} ${path} ${JSON.stringify(body ?? {})}`;
}

/** The most expensive response that the cache still stores. */
const HOSTILE_HEADERS = {
  "content-type": "text/html",
  "cache-control": "public, max-age=3600",
  vary: ["cookie", ...Array.from({ length: 30 }, (_, at) => `p${at}`)].join(),
  "cache-tag": Array.from({ length: 1_000 }, (_, at) => `t${at}`).join(),
};
const STORED_REQUEST = "GET /public/a HTTP/1.1\r\nhost: bank.test\r\n\r\n";
const INTRUSIONS = 24;
/** Each of the two measured threads compiles each app once, and the requests reach fewer than eight apps. */
const COMPILING_ROUNDS_MAX = 16;
/** The budgets. A step takes a few nanoseconds in optimized code. */
const STEPS = {
  perWrite: 50_000,
  perWrittenByte: 8,
  perCompiledByte: 20,
  perRequest: 150_000,
};
