/**
 * A restricted host with a valid certificate sends seeded, arbitrary messages on its own connection to a
 * test cluster. Every address that it publishes belongs to a machine of this test.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { deletionRowId } from "#model/rows/app-deletions.ts";
import { sentMachine, SimulatedHost } from "#proxy/control/hosts/uplink/host-fixture.ts";
import type { MemberMessage } from "#proxy/control/hosts/uplink/messages.ts";
import { REMOVED_TEXT } from "#proxy/removals/own-removal.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { signRemoval } from "#proxy/removals/removal.ts";
import type { CertificatePems } from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { roundsOf } from "../../support/rounds.ts";

const [MACHINES_MAX, ROWS_PER_SECOND] = [100, 5];
const SECRET = "header-secret-4711";
/** A machine of another app that could be drained. The hostile host publishes none with this ID. */
const CORDONED = "cordoned";
/** Everything that the member has sent to the hostile host. */
const received: MemberMessage[] = [];
/** The JSON with which the hostile host responds to `describe`. */
let requestsJson = "";
let cluster: Cluster;
let edge: TestHost;
let own: TestMachine;
let victim: TestMachine;
let neighbour: SimulatedHost;
let othersBefore: string;

beforeAll(async () => {
  const config = {
    restricted_hosts: { machines_max: MACHINES_MAX, rows_per_second: ROWS_PER_SECOND },
  };
  cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  edge = cluster.host("edge");
  [own, victim] = await Promise.all([
    cluster.startMachine("own"),
    cluster.startMachine("victim", "127.0.0.2"),
  ]);
  await cluster.start("edge");
  await edge.publish("victim.test", victim);
  await edge.put("/v1/apps/victim", { settings: { request_headers: { "x-key": SECRET } } });
  await edge.put("/v1/apps/closed", { settings: { ip_allow: ["198.51.100.0/24"] } });
  await edge.put("/v1/machines/closed", victim.document("closed"));
  await edge.put(`/v1/machines/${CORDONED}`, victim.document("closed"));
  expect((await edge.api("POST", `/v1/machines/${CORDONED}/cordon`)).status).toBe(200);
  for (const app of ["closed", "own", "next-door"])
    await edge.put(`/v1/hostnames/${app}.test`, { app });
  await edge.put("/v1/grants/hosts/bad", { apps: ["own"], networks: ["127.0.0.1"] });
  await edge.put("/v1/grants/hosts/good", { apps: ["next-door"], networks: ["127.0.0.1"] });
  const { address } = await cluster.startMachine("next-door");
  // Loading the command blocks this process. A connected host would miss its pings, and be disconnected.
  await approve("unknown");
  neighbour = await connectAs("good");
  neighbour.send({ kind: "machine", seq: 1, id: "m", machine: sentMachine("next-door", address) });
  neighbour.send({ kind: "listed" });
  await edge.routes("next-door.test", "next-door");
  othersBefore = await rowsOfOthers();
});

afterAll(async () => {
  neighbour[Symbol.dispose]();
  await cluster.close();
});

test("arbitrary messages from a restricted host change and reveal nothing of other apps", async () => {
  // The rate limit can leave the host without machines after any one seed, so every seed is checked.
  const owners = new Set<string>();
  for (let seed = 0; seed < roundsOf("PATINA_HOSTILE_SEEDS", { usual: 6, full: 100 }); seed += 1) {
    const prng = createPrng(seed);
    using host = await connectAs("bad");
    host.send({ kind: "drain", id: CORDONED });
    for (let count = 0; count < 100; count += 1) host.send(randomMessage(prng));
    host.send({ kind: "listed" });
    const last = {
      kind: "machine",
      seq: 1e6 + seed,
      id: "last",
      machine: sentMachine("own", own.address),
    };
    host.send(last);
    await until(`the member has handled seed ${seed}`, () =>
      received.some((one) => one.kind === "result" && one.seq === last.seq),
    );
    // These messages end the connection.
    const noise = Buffer.from(Array.from({ length: 64 }, () => prng.below(256)));
    const endings = [noise, Buffer.from("\0\0\0\u{1}{"), Buffer.alloc(4)];
    if (seed % 4 === 3) host.send({ kind: "leave" });
    else host.socket.write(endings[seed % 4] as Buffer);
    await until("the member closes the connection", () => host.socket.destroyed);
    await expectOthersUnaffected();
    const sql = "SELECT DISTINCT app_id, node_id, region FROM machines WHERE id GLOB 'bad~*'";
    for (const row of await select(sql)) owners.add(JSON.stringify(row));
  }
  const statuses = received.flatMap((one) => (one.kind === "result" ? one.status : []));
  expect(statuses).toEqual(expect.arrayContaining(["published", "rejected"]));
  expect([...owners]).toEqual(['["own","bad","test"]']);
  expect(
    new RegExp(`.{80}(?:${SECRET}|next-door|198\\.51\\.100|\\.test)`).exec(
      JSON.stringify(received),
    )?.[0],
  ).toBeUndefined();
  const drains = received.flatMap((one) =>
    one.kind === "drained" && one.id === CORDONED ? [one.result] : [],
  );
  expect(new Set(drains)).toEqual(new Set([null]));
});

test("a restricted host that floods its member stays within its quota and rates, also across connections", async () => {
  const startMs = performance.now();
  const [versionsBefore, resultsBefore] = [await ownVersions(), received.length];
  let seq = 0;
  const isDelayed = (one: MemberMessage): boolean =>
    one.kind === "result" && one.status === "delayed";
  // A slow member writes less in each round, and so needs more rounds to use up the host's budget.
  const needsRound = (round: number): boolean =>
    round < 3 || (round < 20 && !received.slice(resultsBefore).some(isDelayed));
  for (let round = 0; needsRound(round); round += 1) {
    using host = await connectAs("bad");
    const send = (id: string): void => {
      const machine = { ...sentMachine("own", own.address), updated_at: (seq += 1) };
      host.send({ kind: "machine", seq, id, machine });
    };
    for (let at = 0; at < 1.5 * MACHINES_MAX; at += 1) send(`r${round}-${at}`);
    host.send({ kind: "listed" });
    for (let at = 0; at < 3_000; at += 1) send(`r${round}-${at % 50}`);
    const from = received.length;
    await until(
      "the member has sent two pings",
      () => received.slice(from).filter(({ kind }) => kind === "ping").length >= 2,
    );
    await expectOthersUnaffected();
    const [[count] = []] = await select("SELECT count(*) FROM machines WHERE node_id = 'bad'");
    expect(count).toBeLessThanOrEqual(2 * MACHINES_MAX);
  }
  const versions = (await ownVersions()) - versionsBefore;
  // The limits grow with time, so a slow computer only makes these checks less strict.
  const seconds = 1 + (performance.now() - startMs) / 1_000;
  const charged = 2 * MACHINES_MAX + ROWS_PER_SECOND * (15 + seconds);
  expect(versions).toBeLessThan(2 * charged + MACHINES_MAX);
  const results = received
    .slice(resultsBefore)
    .flatMap((one) => (one.kind === "result" ? one : []));
  expect(results.some(({ problem }) => problem?.includes("quota of 100 machines"))).toBe(true);
  expect(results.some(({ status }) => status === "delayed")).toBe(true);
  expect(edge.log.length).toBeLessThan(100);
});

test("a member reads a flood of messages from a restricted host only at the allowed rate", async () => {
  using host = await connectAs("flood");
  const [startMs, from] = [performance.now(), received.length];
  for (let seq = 0; seq < 10_000; seq += 1)
    host.send({ kind: "machine", seq, id: "x", machine: null });
  const count = (kind: string) => received.slice(from).filter((one) => one.kind === kind).length;
  await until("the member has sent two pings", () => count("ping") >= 2 && count("result") > 0);
  expect(count("result")).toBeLessThan(1_400 + 400 * (1 + (performance.now() - startMs) / 1_000));
});

test("grants approve shows a hostile request as text, warns about it, and changes nothing unconfirmed", async () => {
  using host = await connectAsker();
  const body = "\u001B[2J\nwarning: forged\u202E";
  host.send({ kind: "problems", problems: [{ message: `a.yaml:1: ${body}`, app: "thief" }] });
  const routes = [{ respond: { body } }, { match: { path: "/a" }, to: { app: "closed" } }];
  ask(
    { ...requestFor("closed"), unset: ["ip_allow"] },
    requestFor("thief", "VICTIM.test.", { routes, forward_auth: { app: "victim", path: "/" } }),
    requestFor("spy", undefined, { dns_group: "prod" }),
    requestFor("invalid", "invalid.test", { [body]: 1 }),
  );
  const { code, stderr } = await approve("asker");
  expect(code).not.toBe(0);
  expect(stderr.replaceAll("\n", "")).not.toMatch(/[\p{Cc}\p{Cf}]/u);
  expect(stderr).toContain("from asker: a.yaml:1: ");
  expect(stderr).toContain("skipped: the request for invalid is invalid");
  expect(stderr.match(/(?<=^warning: ).*/gm)).toEqual([
    "closed is an existing app, and asker will receive its requests",
    "edges will send requests of thief to the app victim (forward_auth)",
    "edges will send requests of thief to the app closed (routes)",
    "thief takes victim.test from the app victim, which serves it",
    'spy can resolve the apps in the DNS group "prod"',
  ]);
  expect(stderr).toContain("conflict: closed keeps ip_allow");
  const overridden = await approve("asker", "--override");
  expect(overridden.stderr).toContain("warning: closed loses the access rule ip_allow");
  expect((await approve("asker", "--yes")).stderr).toContain("--yes needs --app");
  expect((await approve("asker", "--app=thief", "--yes")).stderr).toContain("add --replace");
  await expectOthersUnaffected();
});

test("grants approve rejects malformed and excessive requests, and names a host that is too old", async () => {
  using _host = await connectAsker();
  const many = (length: number) => Array.from({ length }, (_, at) => `n${at}`);
  const deep = `${"[".repeat(20_000)}${"]".repeat(20_000)}`;
  for (const apps of [
    many(101).map((app) => requestFor(app)),
    [{ ...requestFor("a"), hostnames: many(1_001).map((id) => ({ id })) }],
    [requestFor("settings/@grant/host/asker")],
    [requestFor("a"), requestFor("a")],
    [requestFor("a", "a.test", { routes: "DEEP" })],
  ]) {
    requestsJson = JSON.stringify({ apps }).replace('"DEEP"', deep);
    expect((await approve("asker", "--app=a", "--yes")).stderr).toContain("malformed or too large");
  }
  expect((await approve("unknown")).stderr).toContain("no restricted host named unknown");
  await expectOthersUnaffected();
});

test("grants approve applies only the named app as it was shown, unless the cluster has changed", async () => {
  using _host = await connectAsker();
  const flags = ["asker", "--app=wiki"];
  const wiki = requestFor("wiki", "wiki.test", { "request_headers.x-plan": "shown" });
  ask(wiki, requestFor("wiki:auth"), requestFor("victim"));
  const claim = () => edge.put("/v1/hostnames/wiki.test", { app: "victim" });
  expect((await confirmAfter(claim, flags)).stderr).toContain("have changed in the cluster");
  await edge.api("DELETE", "/v1/hostnames/wiki.test");
  const swap = () => ask(requestFor("wiki", "victim.test", { "request_headers.x-plan": "other" }));
  expect(await confirmAfter(swap, flags)).toMatchObject({ code: 0, stdout: "Approved wiki\n" });
  const read = async (path: string): Promise<unknown> =>
    JSON.parse((await edge.api("GET", path)).text);
  expect(await read("/v1/apps/wiki")).toHaveProperty("settings", {
    request_headers: { "x-plan": "shown" },
  });
  expect(await read("/v1/grants?app=wiki")).toMatchObject({
    grants: [{ name: "asker", apps: ["wiki"] }],
  });
  requestsJson = JSON.stringify({ apps: [], reserved: [] });
  const deleted = await confirmAfter(() => null, ["asker"]);
  expect(deleted).toMatchObject({ code: 0, stdout: "Deleted unused objects: 3\n" });
  expect(await read("/v1/grants/approvals")).toEqual({ approvals: [] });
  await expectOthersUnaffected();
});

test("removing a restricted host closes its connection and declares it down, and it cannot return", async () => {
  const credentials = await cluster.certifyRestricted("gone");
  using host = await connectAs("gone", credentials);
  const key = pinOf(new X509Certificate(credentials.certificatePem).publicKey);
  const statement = { name: "gone", keys: [key], successor: null, expiresAtMs: Date.now() + 1e9 };
  const privateKey = createPrivateKey(cluster.authorityKeyPem);
  const pin = pinOf(new X509Certificate(cluster.authorityPem).publicKey);
  await storeRemovals(join(edge.folder, "state"), [
    await signRemoval(statement, [{ pin, privateKey }]),
  ]);
  await until("the member closes the connection", () => host.socket.destroyed);
  expect(received.at(-1)).toEqual({ kind: "rejected", reason: REMOVED_TEXT });
  const sql = "SELECT address ->> 'up' FROM nodes WHERE id GLOB 'actor/*/gone'";
  await until("the lease has ended", async () => (await select(sql))[0]?.[0] === 0);
  using again = new SimulatedHost({ member: edge.gossip, ca: cluster.authorityPem, credentials });
  expect(await again.accepted).toBe(false);
});

/** Returns a valid message, one with a field replaced, or one that only a member or a later version sends. */
function randomMessage(prng: Prng): unknown {
  const pick = <Item>(...items: Item[]): Item => prng.pick(items) as Item;
  const id = pick(
    "a",
    "b",
    "m",
    "victim",
    "closed",
    "good~m",
    "../victim",
    "settings/@grant/host/bad",
  );
  const app = pick("own", "own", "own", "victim", "closed", "OWN");
  const odd = (): unknown =>
    pick<unknown>(
      null,
      -1,
      2 ** 53,
      1.5,
      "",
      "' OR 1 --",
      "\0",
      "x".repeat(2_000),
      [],
      [[[]]],
      {},
      true,
      "@version",
      "gateway",
      id,
    );
  const damage = (value: Record<string, unknown>): Record<string, unknown> => {
    const key = pick(
      ...Object.keys(value),
      "node",
      "node_id",
      "region",
      "id",
      "version",
      "__proto__",
      "toString",
    );
    return prng.below(3) === 0 ? { ...value, [key]: odd() } : value;
  };
  const valid = sentMachine(app, pick(own, own, victim).address);
  const services = (valid["services"] as Record<string, unknown>[]).map(damage);
  const check = { service: "web", name: "up", status: "passing", type: "tcp" };
  const machine = damage({
    ...valid,
    services,
    checks: [damage(check)],
    cordoned: prng.below(4) === 0,
  });
  const autostart = { kind: pick("wake", "ready", "poll", "usage"), machineId: id, round: 1 };
  const messages: Record<string, unknown>[] = [
    ...Array.from({ length: 6 }, () => ({ kind: "machine", seq: 1, id, machine })),
    { kind: "machine", seq: 1, id, machine: null },
    { kind: "listed" },
    { kind: "drain", id },
    { kind: "described", seq: 1, requests: { apps: [damage(requestFor(app, "victim.test"))] } },
    { kind: "autostart", edge: edgeActor, message: damage(autostart) },
    {
      kind: pick("hello", "pong", "ping", "offer", "result", "cluster"),
      nonce: "1",
      instance: "2",
    },
    {
      kind: pick("apps", "hostnames", "sql"),
      id: "victim.test",
      app: "own",
      sql: "DELETE FROM apps",
    },
  ];
  return prng.below(20) === 0 ? odd() : damage(pick(...messages));
}

function requestFor(app: string, hostname?: string, set: object = {}): Record<string, unknown> {
  return { app, set, unset: [], hostnames: hostname === undefined ? [] : [{ id: hostname }] };
}

function ask(...apps: object[]): void {
  requestsJson = JSON.stringify({ apps });
}

function approve(...words: string[]): ReturnType<typeof callPatina> {
  return callPatina(["grants", "approve", ...words, "--config", edge.configFile]);
}

/** Runs the command at a terminal, and calls `meanwhile` while it waits for the confirmation. */
async function confirmAfter(meanwhile: () => unknown, words: string[]): ReturnType<typeof approve> {
  const terminal = Object.assign(new PassThrough(), { isTTY: true });
  using _stdin = vi.spyOn(process, "stdin", "get").mockReturnValue(terminal as never);
  const outcome = approve(...words);
  await Promise.race([once(terminal, "resume"), outcome]);
  await meanwhile();
  terminal.write("y\n");
  return await outcome;
}

let edgeActor = "";

async function connectAs(name: string, known?: CertificatePems): Promise<SimulatedHost> {
  edgeActor = (await edge.status()).actor;
  const credentials = known ?? (await cluster.certifyRestricted(name));
  let host: SimulatedHost | undefined;
  const onMessage = (message: MemberMessage): void => {
    if (name !== "good") received.push(message);
    if (message.kind !== "describe") return;
    const json = `{"kind":"described","seq":${message.seq},"requests":${requestsJson}}`;
    const frame = Buffer.from(`\0\0\0\0${json}`);
    frame.writeUInt32BE(frame.length - 4);
    host?.socket.write(frame);
  };
  await until(`the member accepts ${name}`, () => {
    host = new SimulatedHost({
      member: edge.gossip,
      ca: cluster.authorityPem,
      credentials,
      onMessage,
    });
    return host.accepted;
  });
  return host as SimulatedHost;
}

/** A member accepts a host before it has stored the host's lease, without which it fetches no requests. */
async function connectAsker(): Promise<SimulatedHost> {
  ask();
  const host = await connectAs("asker");
  await until(
    "the member has the lease",
    async () => (await edge.api("GET", "/v1/grants/hosts/asker/requests")).status === 200,
  );
  return host;
}

async function expectOthersUnaffected(): Promise<void> {
  expect(await rowsOfOthers()).toBe(othersBefore);
  for (const app of ["victim", "next-door"])
    expect(await edge.request(`${app}.test`)).toMatchObject({ status: 200, text: app });
  expect((await edge.request("closed.test")).status).toBe(403);
  expect((await edge.request("own.test")).text).not.toBe("victim");
  expect(neighbour.socket.destroyed).toBe(false);
  expect(
    edge.log.filter(({ level, event }) => level === "error" || event === "replica-replaced"),
  ).toEqual([]);
}

/** Returns all rows of the routing tables, except for the hostile host's own and the leases. */
async function rowsOfOthers(): Promise<string> {
  const queries = [
    // The operator's deletion of the approved app `wiki` leaves a record.
    `apps WHERE (id NOT GLOB 'settings/@grant/identity/*' OR id GLOB '*/good')
      AND id NOT GLOB '${deletionRowId("wiki", "*")}'`,
    "hostnames",
    "nodes WHERE id NOT IN ('bad', 'flood', 'asker') AND id NOT GLOB 'actor/*'",
    "machines WHERE id NOT GLOB 'bad~*'",
    ...["services", "checks"].map((table) => `${table} WHERE machine_id NOT GLOB 'bad~*'`),
  ];
  return JSON.stringify(await Promise.all(queries.map((from) => select(`SELECT * FROM ${from}`))));
}

async function select(sql: string): Promise<unknown[][]> {
  const { status, text } = await edge.api("POST", "/v1/queries", sql);
  expect(status).toBe(200);
  const events = text
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line) as { row?: [number, unknown[]] });
  return events.flatMap(({ row }) => (row === undefined ? [] : [row[1]]));
}

async function ownVersions(): Promise<number> {
  const { actor, heads } = await edge.status();
  return heads[actor] ?? 0;
}
