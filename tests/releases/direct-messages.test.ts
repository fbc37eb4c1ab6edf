/**
 * Checks the bytes of each topic with requests and responses against those of version 0.8, in both directions.
 * The test plays the host of that version, `old`.
 */
import { deflateRawSync, inflateRawSync } from "node:zlib";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { success } from "#base/result.ts";
import { MachineDrains } from "#proxy/control/apps/objects/drain/machine-drains.ts";
import { EdgeSurvey } from "#proxy/control/apps/purges/edge-survey.ts";
import { PurgeWaiter } from "#proxy/control/apps/purges/purge-waiter.ts";
import { AppDeletions } from "#proxy/control/apps/tokens/app-deletions.ts";
import { TokenPoll } from "#proxy/control/apps/tokens/cluster/token-poll.ts";
import { TokenHistory } from "#proxy/control/apps/tokens/history/token-history.ts";
import { OtherRegions } from "#proxy/control/apps/tokens/other-regions.ts";
import { EdgeLink } from "#proxy/control/certificates/acme/edge-link.ts";
import { sharePlatformSettings } from "#proxy/control/certificates/domains/platform-settings.ts";
import { DirectNetwork } from "#proxy/control/direct-network-fixture.ts";
import { HostContact } from "#proxy/control/hosts/addresses/host-contact.ts";
import { EXPIRY_TOPIC } from "#proxy/control/hosts/expiry/expiry-messages.ts";
import { EdgePoll } from "#proxy/control/hosts/grants/edge-poll.ts";
import { EdgeContact } from "#proxy/control/hosts/uplink/member/edge-contact.ts";
import { RelayReach } from "#proxy/control/hosts/uplink/member/relay-reach.ts";
import { RequestFetcher } from "#proxy/control/hosts/uplink/member/request-fetcher.ts";
import { SessionPoll } from "#proxy/control/hosts/uplink/member/session-poll.ts";
import { ReportExchange } from "#proxy/control/monitoring/dashboard/fleet/report-exchange.ts";
import { ClockWatch } from "#proxy/control/monitoring/diagnosis/clock-watch.ts";
import { ProblemFetcher } from "#proxy/control/monitoring/problems/problem-fetcher.ts";
import type { DirectMessages } from "#replica/types.ts";

const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const listEdges = () => Promise.resolve([{ id: "old", actorId: "old" }]);
const NEVER = new AbortController().signal;
const PURGE = { app: "shop", writer: "w", seq: 1 };
const PURGE_JSON = '{"app":"shop","writer":"w","seq":1}';

let network: DirectNetwork;
let direct: DirectMessages;

beforeEach(() => {
  vi.useFakeTimers({ now: 0 });
  network = new DirectNetwork();
  network.join("old");
  direct = network.join("new");
});
afterEach(() => void vi.useRealTimers());

/** Returns the payloads that `old` has received since the last call, with one character for each byte. */
async function received(topic: string): Promise<string[]> {
  await vi.advanceTimersByTimeAsync(0);
  const datagrams = network.sent.splice(0).filter(({ target }) => target === "old");
  for (const datagram of datagrams) expect(datagram.topic).toBe(topic);
  return datagrams.map(({ payload }) => payload.toString("latin1"));
}

/** Sends a message from `old`, and returns the responses. */
function send(topic: string, payload: string): Promise<string[]> {
  network.join("old").send("new", topic, Buffer.from(payload, "latin1"));
  return received(topic);
}

/** Expects one JSON request, and responds to it. `ID` stands for the request's ID in both texts. */
async function respond(
  topic: string,
  request: string,
  response: string,
  idType = "number",
): Promise<void> {
  const requests = await received(topic);
  const { id } = JSON.parse(requests[0] ?? "{}") as { id: unknown };
  expect([typeof id, requests]).toEqual([idType, [request.replace("ID", JSON.stringify(id))]]);
  await send(topic, response.replace("ID", JSON.stringify(id)));
}

const deflate = (value: unknown) => deflateRawSync(JSON.stringify(value)).toString("latin1");
const inflate = (text: string): unknown =>
  JSON.parse(inflateRawSync(Buffer.from(text, "latin1")).toString());

test("acme keeps the bytes of 0.8", async () => {
  const link = new EdgeLink({ direct, accept: () => true, answer: () => null });
  const question = '"question":{"kind":"http-01","hostname":"a.test","token":"t"}';
  expect(await send("acme", `{"id":7,${question}}`)).toEqual(['{"id":7,"answer":null}']);
  const answer = link.ask(["old"], { kind: "http-01", hostname: "a.test", token: "t" });
  await respond("acme", `{"id":ID,${question}}`, '{"id":ID,"answer":"t.key"}');
  expect(await answer).toBe("t.key");
});

test("acme-settings keeps the bytes of 0.8", async () => {
  const json =
    '{"defaultTls":"auto","isLetsEncrypt":false,"hasDnsAccess":false,"target":null,"addresses":[]}';
  const replica = { direct, query: () => Promise.resolve([["old"]]) };
  const settings = sharePlatformSettings(replica, undefined)();
  expect(await received("acme-settings")).toEqual([""]);
  await send("acme-settings", json);
  expect(await settings).toEqual(JSON.parse(json));
  const acme = {
    default_tls: "auto",
    directory: "https://ca.test/",
    dns_providers: [],
    addresses: [],
  };
  sharePlatformSettings(replica, acme as never);
  expect(await send("acme-settings", "")).toEqual([json]);
});

test("addresses keeps the bytes of 0.8", async () => {
  const pings = { ping: () => Promise.resolve("192.0.2.1:8787") };
  const versions = { head: () => 3, wait: () => Promise.resolve() };
  const book = { holders: new Map([["h", { isUp: true, member: "old" }]]) };
  const contact = new HostContact({
    replica: { actorId: "new", direct, pings, versions } as never,
    view: { members: new Map(), edgeActors: new Set(["old"]), book } as never,
    locateCarried: () => Promise.resolve(null),
  });
  expect(await send("addresses", '{"id":"a","locate":"h"}')).toEqual(['{"id":"a","result":null}']);
  expect(await send("addresses", '{"id":"b","version":3}')).toEqual(['{"id":"b","result":""}']);
  const location = contact.locate("h");
  await respond("addresses", '{"id":ID,"locate":"h"}', '{"id":ID,"result":"192.0.2.2"}', "string");
  expect(await location).toBe("192.0.2.2");
  const applied = contact.awaitEdges();
  await respond("addresses", '{"id":ID,"version":3}', '{"id":ID,"result":""}', "string");
  await applied;
});

test("claims keeps the bytes of 0.8", async () => {
  const options = {
    defaultNames: ["ip_allow"],
    isCatchingUp: () => false,
    direct,
    listEdges,
    queryEdge: () => Promise.resolve(null),
    log,
  };
  const claim = '"app":"shop","hostname":"","rules":["ip_allow"]';
  const edge = new OtherRegions({ ...options, role: "regional" });
  expect(await send("claims", `{"id":"a",${claim}}`)).toEqual(['{"id":"a","verdict":"taken"}']);
  edge.close();
  const worker = new OtherRegions({ ...options, role: "worker" });
  expect(await send("claims", `{"id":"a",${claim}}`)).toEqual([]);
  const isTaken = worker.isTaken({ app: "shop", hostname: "", rules: ["ip_allow"] });
  await respond("claims", `{"id":ID,${claim}}`, '{"id":ID,"verdict":"taken"}', "string");
  expect(await isTaken).toBe(true);
});

test("deletions keeps the bytes of 0.9", async () => {
  const store = { select: () => Promise.resolve([["settings/@approval/@deleted/shop/1-0a"]]) };
  const options = { direct, awaitRows: () => Promise.resolve(), node: "n", tokens: null, log };
  await AppDeletions.start({ ...options, store: store as never });
  expect(await send("deletions", '{"id":"a","app":"shop"}')).toEqual([
    '{"id":"a","deletions":["1-0a"]}',
  ]);
});

test("tokens keeps the bytes of 0.9", async () => {
  const listOthers = () =>
    Promise.resolve([{ name: "o", actorId: "old", kind: "edge", isUp: true, address: "" }]);
  const poll = new TokenPoll({ direct, listOthers, serve: () => Promise.resolve(true), log });
  const fields = `"kind":"revoked","values":["${"a".repeat(64)}"]`;
  expect(await send("tokens", `{"id":"a",${fields}}`)).toEqual(['{"id":"a","isConfirmed":true}']);
  const waiting = poll.awaitAll("revoked", ["a".repeat(64)]);
  await respond("tokens", `{"id":ID,${fields}}`, '{"id":ID,"isConfirmed":true}', "string");
  expect(await waiting).toEqual({ unconfirmed: [], offline: [] });
});

test("token-log keeps the bytes of 0.9", async () => {
  const options = { node: "n", actorId: "new", direct, log, listOthers: () => Promise.resolve([]) };
  const history = await TokenHistory.open({ ...options, path: "/nonexistent/tokens-history" });
  history.recordWrite({ name: "ci", scope: "admin", created_at: 5, expires_at: null }, 7);
  const query = '{"kind":"writes","actorId":"new","versions":["7"]}';
  const [part = ""] = await send("token-log", `\0abcd${query}`);
  expect([part.slice(0, 7), inflate(part.slice(7))]).toEqual([
    "\x01abcd\0\x01",
    { entries: [{ time: expect.any(Number), key: "ci 5", write: "new:7" }], hasMore: false },
  ]);
});

test("clock keeps the bytes of 0.8", async () => {
  const watch = new ClockWatch({ node: "n", direct, log, wallMs: () => 9 });
  expect(await send("clock", '{"sentMs":1.5}')).toEqual(['{"sentMs":1.5,"wallMs":9,"node":"n"}']);
  expect(await send("clock", '{"sentMs":0,"wallMs":9,"node":"o"}')).toEqual([]);
  watch.probe();
  expect(await received("clock")).toEqual([`{"sentMs":${performance.now()}}`]);
});

test("drain keeps the bytes of 0.8", async () => {
  const listObjects = () => Promise.resolve([{ id: "old", actorId: "old", kind: "edge" }]);
  const drains = new MachineDrains({
    store: { actorId: "new", listObjects } as never,
    direct,
    report: (poll) => Promise.resolve({ ...poll, inFlight: 0 }),
    listUnlistedEdges: () => [],
    log,
  });
  const machine = '"machineId":"m","cordonedAtMs":0';
  const poll = `{"kind":"poll",${machine},"goal":"routed"}`;
  const report = `{"kind":"report",${machine},"goal":"routed","inFlight":0}`;
  expect(await send("drain", poll)).toEqual([report]);
  expect(await send("drain", poll.replace("routed", "unknown"))).toEqual([
    `{"kind":"report",${machine},"inFlight":0}`,
  ]);
  const result = drains.wait("m", NEVER, "routed");
  expect(await received("drain")).toEqual([poll]);
  await send("drain", report);
  expect(await result).toMatchObject({ isDrained: true, edges: [{ inFlight: 0 }] });
});

test("edge-contact keeps the bytes of 0.8", async () => {
  const contact = new EdgeContact(direct);
  expect(await send("edge-contact", "\x00")).toEqual(["\x01"]);
  for (let tick = 0; tick < 5; tick++) contact.tick(["old"], ["old"]);
  expect([contact.isLost, ...new Set(await received("edge-contact"))]).toEqual([true, "\x00"]);
  expect([await send("edge-contact", "\x01"), contact.isLost]).toEqual([[], false]);
});

test.each([
  ["request", '["query"]'],
  ["request", '["expired","host","actor",7]'],
  ["request", '["edge","name"]'],
  ["response", '["absences",["a",1],["b",2]]'],
] as const)("expiry accepts the %s %s of 0.8", (kind, text) => {
  expect(EXPIRY_TOPIC[kind].decode(Buffer.from(text))).toEqual(JSON.parse(text));
});

test("fleet keeps the bytes of 0.8", async () => {
  const lists = { problems: [], flows: [], rtts: [], points: [] };
  const report = { timeMs: 0, isStale: false, connections: 4, ...lists };
  const peer = { cluster: "global", actorId: "old" } as const;
  const exchange = new ReportExchange({
    send: ({ actorId }, payload) => direct.send(actorId, "fleet", payload),
    ownReport: () => Promise.resolve(report),
    log,
  });
  direct.listen("fleet", (_sender, payload) => exchange.receive(peer, payload));
  const [part = ""] = await send("fleet", "\x01abcd\x02");
  expect([part.slice(0, 7), inflate(part.slice(7))]).toEqual(["\x02abcd\x00\x01", report]);
  const collected = exchange.collect([peer]);
  const [request = ""] = await received("fleet");
  const [id, bytes] = [request.slice(1, 5), deflate(report)];
  expect(request).toBe(`\x01${id}\x01`);
  await send("fleet", `\x02${id}\x01\x02${bytes.slice(9)}`);
  await send("fleet", `\x02${id}\x00\x02${bytes.slice(0, 9)}`);
  await collected;
  expect(exchange.reportOf(peer)).toMatchObject(report);
});

test.each(["grants", "outbound-only"] as const)("%s keeps the bytes of 0.8", async (topic) => {
  const poll = new EdgePoll({ direct, topic, isSupported: true, listEdges });
  expect(await send(topic, "\x00")).toEqual(["\x01"]);
  const unconfirmed = poll.unconfirmed();
  expect(await received(topic)).toEqual(["\x00"]);
  await send(topic, "\x01");
  await vi.runAllTimersAsync();
  expect(await unconfirmed).toEqual([]);
});

test("host-requests keeps the bytes of 0.8", async () => {
  const result = success({ problems: ["x".repeat(700)] } as never);
  const base64 = Buffer.from(JSON.stringify(result)).toString("base64");
  const fetcher = new RequestFetcher({
    self: "new",
    direct,
    describe: () => Promise.resolve(result),
  });
  const fetched = fetcher.fetch("old", "h", "shop");
  const messages = [base64.slice(0, 900), base64.slice(900)].map((data, part) => ({
    request: `{"id":ID,"host":"h","app":"shop","part":${part}}`,
    response: `{"id":ID,"part":${part},"count":2,"data":"${data}"}`,
  }));
  const [request = ""] = await received("host-requests");
  const withId = (text: string) =>
    text.replace("ID", String((JSON.parse(request) as { id: number }).id));
  expect(request).toBe(withId(messages[0]!.request));
  expect(await send("host-requests", withId(messages[0]!.response))).toEqual([
    withId(messages[1]!.request),
  ]);
  await send("host-requests", withId(messages[1]!.response));
  expect(await fetched).toEqual(result);
  for (const one of messages)
    expect(await send("host-requests", withId(one.request))).toEqual([withId(one.response)]);
});

test("host-sessions keeps the bytes of 0.8", async () => {
  const listOwn = () => Promise.resolve([{ host: "h", rttMs: 1.26 }]);
  const poll = new SessionPoll({ self: "new", direct, listOwn });
  expect(await send("host-sessions", '{"id":7,"hosts":["qqlAJmTx","other"]}')).toEqual([
    '{"id":7,"rtts":[1.3,null]}',
  ]);
  const collected = poll.collect(["h"], [["old", "old"]]);
  await respond("host-sessions", '{"id":ID,"hosts":["qqlAJmTx"]}', '{"id":ID,"rtts":[2]}');
  expect(await collected).toMatchObject([{ sessions: [{ state: "connected", rtt_ms: 2 }] }]);
});

test("problem-list keeps the bytes of 0.8", async () => {
  const problems = [{ kind: "source", severity: "warning", subject: "s", message: "m" } as const];
  const fetcher = new ProblemFetcher({ node: "n", direct, list: () => Promise.resolve(problems) });
  const [part = ""] = await send("problem-list", "abcd");
  expect([part.slice(0, 6), inflate(part.slice(6))]).toEqual(["abcd\x00\x01", problems]);
  const fetched = fetcher.fetch(["old"]);
  const [id] = await received("problem-list");
  await send("problem-list", `${id}\x00\x01${deflate(problems)}`);
  expect(await fetched).toEqual(problems);
});

test("purge-poll keeps the bytes of 0.8", async () => {
  const self = { id: "new", actorId: "new" };
  const survey = new EdgeSurvey({ self, direct, listEdges, hasApplied: () => true });
  const poll = `{"kind":"poll","id":${PURGE_JSON}}`;
  const applied = `{"kind":"applied","id":${PURGE_JSON}}`;
  expect(await send("purge-poll", poll)).toEqual([applied]);
  await survey.poll(PURGE);
  expect(await received("purge-poll")).toEqual([poll]);
  await send("purge-poll", applied);
  expect(await survey.poll(PURGE)).toContainEqual({ node: "old", state: "confirmed" });
});

test("purge-survey keeps the bytes of 0.8", async () => {
  const edges = [{ node: "e", state: "confirmed" } as const];
  const survey = `{"kind":"survey","id":${PURGE_JSON}}`;
  const response = `{"kind":"edges","id":${PURGE_JSON},"total":1,"edges":[{"node":"e","state":"confirmed"}]}`;
  const edge = new PurgeWaiter({ direct, listEdges, pollEdges: () => Promise.resolve(edges), log });
  expect(await send("purge-survey", survey)).toEqual([response]);
  edge.stop();
  const progress = new PurgeWaiter({ direct, listEdges, pollEdges: null, log }).wait(PURGE, NEVER);
  expect(await received("purge-survey")).toEqual([survey]);
  await send("purge-survey", response);
  await vi.runAllTimersAsync();
  expect(await progress).toEqual({ isConfirmed: true, edges });
});

test.each([
  ["+", true],
  ["-", false],
  ["an unknown sign", null],
])("relay-reach keeps the bytes of 0.8, where %s means %s", async (sign, result) => {
  const reach = new RelayReach({ direct, actorId: "new" });
  const isReached = reach.test("192.0.2.2:8790", ["old"]);
  expect(await received("relay-reach")).toEqual(["?192.0.2.2:8790"]);
  await send("relay-reach", `${sign}192.0.2.2:8790`);
  await vi.runAllTimersAsync();
  expect(await isReached).toBe(result);
});
