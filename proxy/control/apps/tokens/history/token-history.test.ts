import { appendFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { DirectNetwork } from "../../../direct-network-fixture.ts";
import { keyOf, type TokenInfo } from "../../../token-info.ts";
import { TokenHistory } from "./token-history.ts";
import { TokenLog } from "./token-log.ts";

const directory = mkdtempSync(join(tmpdir(), "patina-token-history-"));
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const REQUEST = { method: "PUT", path: "/v1/apps/a", status: 200, client: null };

afterAll(() => rmSync(directory, { recursive: true }));

test("a full log drops the busiest token's oldest entries, and rejected requests displace no change", async () => {
  const path = join(directory, "full");
  const written = new TokenLog(path, 100);
  for (const name of ["quiet", "rejected", "busy"])
    written.add(tokenOf(name), { request: REQUEST });
  await written.save();
  for (let count = 0; count < 500; count++) {
    written.add(tokenOf("rejected"), { request: { ...REQUEST, status: 403 } });
    written.add(tokenOf("busy"), { write: `a:${count}` });
  }
  await written.save();
  appendFileSync(path, '\n{"time":1,"ke');
  written.add(tokenOf("late"), { request: REQUEST });
  await written.save();

  const read = new TokenLog(path, 100);
  await read.load();
  const list = (name: string) => read.list(name, 0, Infinity);
  expect([list("quiet").length, list("late").length]).toEqual([1, 1]);
  expect(list("rejected").at(-1)?.request?.status).toBe(200);
  expect(list("busy").at(-1)?.isAfterGap).toBe(true);
  expect([read.findWrite("a:0"), read.findWrite("a:499")?.key]).toEqual([undefined, "busy 1"]);
});

test("a token's reads are recorded once a minute, and its writes always", () => {
  const tokenLog = new TokenLog(join(directory, "reads"));
  const uses = [true, true, false, false].map((isRead) => tokenLog.use(tokenOf("a"), { isRead }));
  expect(uses).toEqual([true, false, true, true]);
});

test("the pages of a token's history list each member's entries once, and name a member that is down", async () => {
  const [a, b] = await startPair("pages");
  for (let version = 1; version <= 1_500; version++)
    for (const host of [a, b]) host.recordWrite(tokenOf("ci"), version);
  const writes: unknown[] = [];
  for (let beforeMs: number | null = Number.MAX_SAFE_INTEGER; beforeMs !== null;) {
    const page = await a.readEntries({
      kind: "entries",
      name: "ci",
      sinceMs: 0,
      beforeMs,
      limit: 700,
    });
    expect(page.unreachable).toEqual(["down"]);
    writes.push(...page.entries.map(({ write }) => write));
    beforeMs = page.next;
  }
  expect([writes.length, new Set(writes).size]).toEqual([3_000, 3_000]);
});

test("the last uses of thousands of cluster tokens are read from another member", async () => {
  const [a, b] = await startPair("uses");
  const tokens = Array.from({ length: 3_000 }, () => tokenOf(crypto.randomUUID()));
  const response = {
    req: { method: "GET", socket: {}, headers: {} },
    once: () => undefined,
  } as never;
  for (const token of tokens) b.recordRequest(token, response);
  const { times } = await a.readUses([...tokens, tokenOf("unused")]);
  expect([...times].filter(([, time]) => time === undefined)).toEqual([
    [keyOf(tokenOf("unused")), undefined],
  ]);
});

test("an app token learns only the names of its own app's tokens", async () => {
  const [a, b] = await startPair("names");
  const grant = {
    scope: "app",
    app: "shop",
    hostnames: [],
    networks: [],
    machine_prefix: "",
  } as const;
  b.recordWrite(tokenOf("operator"), 1);
  b.recordWrite({ ...tokenOf("shop-ci"), ...grant }, 2);
  const changes = ["b:1", "b:2", "b:3", "down:1"].map((write) => ({ write }));
  const names = async (app: string | null) =>
    (await a.nameTokens(changes, app)).map(({ token }) => token);
  expect(await names(null)).toEqual(["operator", "shop-ci", undefined, undefined]);
  expect(await names("shop")).toEqual([undefined, "shop-ci", undefined, undefined]);
});

function tokenOf(name: string): TokenInfo {
  return { name, scope: "admin", created_at: 1, expires_at: null, cluster: true };
}

function startPair(prefix: string): Promise<[TokenHistory, TokenHistory]> {
  const network = new DirectNetwork();
  const start = async (node: string, other: string): Promise<TokenHistory> => {
    const others = [other, "down"].map((name) => ({
      name,
      actorId: name,
      kind: "edge",
      isUp: name === other,
      address: "",
    }));
    const path = join(directory, `${prefix}-${node}`);
    const options = { node, actorId: node, path, log, listOthers: () => Promise.resolve(others) };
    const history = await TokenHistory.open({ ...options, direct: network.join(node) });
    onTestFinished(() => history.stop());
    return history;
  };
  return Promise.all([start("a", "b"), start("b", "a")]);
}
