/** Compares the predictions of `patina explain` with real responses, over random combinations of all filters. */
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import type { RequestListener } from "node:http";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";
import { afterAll, beforeAll, expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { BLOCK_LIST_ROWS, changeColumns } from "#model/rows/block-list.ts";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { createEdgeKeyFile } from "../../certificates/edge-keys.ts";
import {
  FIND_CERTIFICATE,
  FIND_HTTP_CHALLENGE,
  type LookupResult,
} from "../../certificates/topics.ts";
import { FILTERS } from "../../filters/chain.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { makeCustomCertificate } from "../../testing/custom-certificates.ts";
import { TestClient } from "../../testing/test-client.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { ThreadBus } from "../../threads/thread-bus.ts";
import type { RequestPlan } from "./request-plan.ts";
import {
  BLOCKED_CLIENT,
  ENGINE_VARIATIONS,
  type RequestPart,
  SIGNED_OUT,
  TRUSTED_PROXY,
  VARIATIONS,
  type Variations,
  VISITOR,
  WRONG_PASSWORD,
} from "./variations-fixture.ts";

interface Visit extends Required<RequestPart> {
  readonly scheme: "http" | "https";
  readonly host: string;
}

const SEEDS = roundsOf("PATINA_EXPLAIN_SEEDS", { usual: 300, full: 5_000 });
/** These seeds have found a difference. */
const KEPT_SEEDS = [3_480];
const ALL = [...Object.values(VARIATIONS), ENGINE_VARIATIONS];
const CERTIFICATE = await makeCustomCertificate({ subject: "CN=a.test", names: ["a.test"] });
const stack = new TestStack();
/** The requests that the machines have received during the current visit. */
const received: string[] = [];
let edge: TestEdge;

beforeAll(startEdge);
afterAll(() => stack.close());

test("the variations name every filter, and use each setting that a filter denies requests for", () => {
  expect(Object.keys(VARIATIONS)).toEqual(FILTERS.map(({ name }) => name));
  const used = ALL.flatMap(({ settings }) => settings).flatMap((one) =>
    Object.keys(typeof one === "function" ? one(0) : one),
  );
  const accessRules = FILTERS.flatMap(({ onInvalid, settings }) => {
    if (typeof onInvalid === "object") return onInvalid.deny;
    return onInvalid === "deny" ? Object.keys(settings) : [];
  });
  expect(accessRules.filter((name) => !used.includes(name))).toEqual([]);
});

test("the filters' variations are valid settings, because an edge would ignore or deny others", () => {
  const all = Object.values(VARIATIONS).flatMap(({ settings }) => settings);
  const values = all.map((one) => (typeof one === "function" ? one(0) : one));
  expect(values.flatMap((one) => APP_SETTINGS.read(one).problems)).toEqual([]);
});

test("explain predicts the handshake, the edge's response or the machine of random requests", async () => {
  const responders = new Set<string | null>();
  const kinds = new Set<string>();
  const differences: string[] = [];
  for (const seed of new Set([
    ...Array.from({ length: SEEDS }, (_, at) => at + 1),
    ...KEPT_SEEDS,
  ])) {
    const random = createPrng(seed);
    // One filter is always present, so that each meets the others although most are absent.
    const ofA = [ALL[seed % ALL.length] as Variations, ...random.sample(ALL, random.below(5))];
    const ofB = random.sample(ALL, random.below(4));
    const a = settingsOf(random, ofA, seed);
    const b = { ...settingsOf(random, ofB, seed), route_from: ["a"], replay_from: ["a"] };
    edge.apply([settingsRow(a), settingsRow(b, "b")]);
    for (let count = 0; count < 3; count += 1) {
      const visit = visitOf(random, [...ofA, ...ofB]);
      // The second time meets the cache, the rate limits and the cached replays that the first has changed.
      for (const time of [1, 2]) {
        const plan = await explain(visit);
        const [predicted, real] = [expectationOf(plan, visit), await send(visit)];
        if (predicted !== real)
          differences.push(JSON.stringify({ seed, time, predicted, real, visit, a, b }));
        responders.add(plan.outcome.filter);
        kinds.add(plan.outcome.kind);
      }
    }
  }
  expect(differences.slice(0, 20)).toEqual([]);
  const expected = Object.keys(VARIATIONS).filter((name) => VARIATIONS[name]?.responds);
  expect(responders).toEqual(new Set([...expected, "block list", null]));
  expect(kinds).toEqual(new Set(["machine", "response", "handshake_failure", "no_connection"]));
}, 600_000);

function settingsOf(random: Prng, chosen: readonly Variations[], serial: number): object {
  const parts = chosen.map(({ settings }) => random.pick(settings) ?? {});
  return Object.assign({}, ...parts.map((one) => (typeof one === "function" ? one(serial) : one)));
}

function visitOf(random: Prng, chosen: readonly Variations[]): Visit {
  const parts = [...random.sample(ALL, 1), ...chosen]
    .filter(() => random.next() < 0.6)
    .map(({ requests }) => random.pick(requests) ?? {});
  return {
    scheme: random.next() < 0.7 ? "https" : "http",
    host: random.next() < 0.85 ? "a.test" : (random.pick(OTHER_HOSTS) as string),
    ...Object.assign({ method: "GET", target: "/", client: VISITOR }, ...parts),
    headers: Object.assign({}, ...parts.map(({ headers }) => headers)),
  };
}

function explain({ scheme, host, target, method, client, headers }: Visit): Promise<RequestPlan> {
  const header = Object.entries(headers).map(([name, value]) => `${name}: ${value}`);
  return edge.explain(`${scheme}://${host}${target}`, { request: method, client, header });
}

/** Returns what `send` must return. A wrong assumption excuses only the result that it has announced. */
function expectationOf({ outcome, response, target }: RequestPlan, { headers }: Visit): string {
  for (const { subject } of outcome.assumptions) {
    if (subject === "password" && headers["authorization"] === WRONG_PASSWORD)
      return "401 AUTH_REQUIRED";
    if (subject === "auth_server" && headers["cookie"] === SIGNED_OUT) return "402";
  }
  if (outcome.kind === "machine") return `${outcome.machine} ${target}`;
  if (outcome.kind !== "response") return outcome.kind;
  const location = response?.lines.find((line) => line.startsWith("location: "))?.slice(10);
  return [outcome.status, outcome.error, location].filter(Boolean).join(" ");
}

/** Sends a real request, whose PROXY header gives it any client address. */
async function send({ scheme, host, target, method, client, headers }: Visit): Promise<string> {
  received.length = 0;
  const port = edge.portByListener.get(scheme.toUpperCase()) as number;
  let socket: Socket = connect(port, "127.0.0.1");
  using _closer = { [Symbol.dispose]: () => void socket.destroy() };
  await once(socket, "connect");
  socket.write(`PROXY TCP4 ${client} 192.0.2.2 1234 ${scheme === "http" ? 80 : 443}\r\n`);
  if (scheme === "https") {
    socket = connectTls({ socket, servername: host, ca: CERTIFICATE.pem });
    const error = await once(socket, "secureConnect").then(
      () => null,
      (failure: NodeJS.ErrnoException) => failure,
    );
    if (error) return error.code?.startsWith("ERR_SSL") ? "handshake_failure" : "no_connection";
  }
  const connection = new TestClient(socket);
  const lines = Object.entries({ host, ...headers }).map((line) => `${line.join(": ")}\r\n`);
  const body = "x".repeat(Number(headers["content-length"]) || 0);
  connection.write(`${method} ${target} HTTP/1.1\r\n${lines.join("")}\r\n${body}`);
  const response = await connection.response({ isHead: method === "HEAD" }).catch(() => null);
  if (response === null) return "no_connection";
  const location = response.headers.get("location")?.replace("https://help.test/", "[secret]");
  const parts = [response.status, response.headers.get("patina-error"), location];
  return received[0] ?? parts.filter(Boolean).join(" ");
}

async function startEdge(): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), "patina-explain-"));
  stack.defer(() => rmSync(directory, { recursive: true }));
  const keyFile = join(directory, "edge.key");
  createEdgeKeyFile(keyFile);
  serveLookups();
  edge = await TestEdge.start(
    stack,
    {
      tls: { addr: "127.0.0.1:0" },
      http3: true,
      proxy_protocol_from: ["127.0.0.1"],
      trusted_proxies: [TRUSTED_PROXY],
      // Load must not decide between machines, which are all in different regions.
      overload: { loop_delay_ms: 0 },
      app_defaults: { region_overflow: false },
    },
    { acme: { check_dns: false }, certificates: { edge_key_file: keyFile } },
  );
  for (const app of ["a", "b"])
    for (const region of ["ams", "syd"])
      await edge.machine(`${app}-${region}`, machineNamed(`${app}-${region}`), { app, region });
  await edge.machine("auth-1", checkSession, { app: "auth" });
  const empty = BLOCK_LIST_ROWS.map(() => "");
  const columns = changeColumns(empty, { add: [`${BLOCKED_CLIENT}/32`], remove: "all" });
  if (!columns.ok) throw new Error(columns.error);
  edge.apply([
    ...BLOCK_LIST_ROWS.map((id, at) =>
      rowOf("apps", [id], { id, settings: columns.value[at] ?? "" }),
    ),
    ...["bare.test", "off.test"].map((hostname) =>
      rowOf("hostnames", [hostname], { hostname, app_id: "a" }),
    ),
    rowOf("checks", ["a-syd", VERSION_ROW.service, VERSION_ROW.name], { status: "v2" }),
    settingsRow({ auth_from: ["*"] }, "auth"),
    settingsRow({ auth_from: ["*"], route_from: ["*"] }, "empty"),
  ]);
  const blocked = {
    ...visitOf(createPrng(0), []),
    scheme: "http",
    client: BLOCKED_CLIENT,
  } as const;
  await until("the block list applies", async () => (await send(blocked)) === "no_connection");
}

/** Stands in for the certificate thread. */
function serveLookups(): void {
  const bus = new ThreadBus({ replica: { node: "edge" } });
  stack.defer(() => bus.close());
  bus.serve(FIND_HTTP_CHALLENGE, ({ token }) => (token === "pending" ? "authorization" : null));
  bus.serve(FIND_CERTIFICATE, (name): LookupResult => {
    if (name !== "a.test") return { kind: "none", ...(name === "off.test" && { tlsOffApp: "a" }) };
    const certificate = { chain: CERTIFICATE.pem, key: CERTIFICATE.keyPem };
    return { kind: "found", certificate, notAfterMs: Infinity };
  });
}

function machineNamed(id: string): RequestListener {
  return (request, response) => {
    received.push(`${id} ${request.url}`);
    const replay = { "fly-replay": "app=b", "fly-replay-cache": "/replayed" };
    if (request.url === "/replayed" && id.startsWith("a-"))
      response.writeHead(409, { ...replay, "fly-replay-cache-ttl-secs": "600" });
    else response.writeHead(200, { "cache-control": "public, max-age=600", etag: '"1"' });
    request.resume().on("end", () => response.end());
  };
}

const checkSession: RequestListener = ({ headers }, response) => {
  response.writeHead(headers.cookie === SIGNED_OUT ? 402 : 200).end();
};

/** The first two belong to the app `a`, but have no certificate. `off.test` has `tls: off`. */
const OTHER_HOSTS = ["bare.test", "off.test", "unknown.test"];
