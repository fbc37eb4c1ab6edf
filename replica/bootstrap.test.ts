import { createSocket } from "node:dgram";
import { once } from "node:events";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { BootstrapNames, resolveBootstrap, type ResolvedBootstrap } from "./bootstrap.ts";

test("resolveBootstrap returns canonical addresses without duplicates or the replica's own address", async () => {
  const entries = ["127.0.0.1:4001", "127.0.0.2:4001", "127.0.0.1:4001", "127.0.0.3:4001"];
  expect(await resolve(entries, "127.0.0.2:4001")).toEqual({
    addresses: ["127.0.0.1:4001", "127.0.0.3:4001"],
    problems: [],
    warnings: [],
  });
  expect(await resolve(["[2001:DB8:0:0::1]:1", "[2001:db8::1]:1"], "[::1]:1")).toEqual({
    addresses: ["[2001:db8::1]:1"],
    problems: [],
    warnings: [],
  });
});

test("an address of the other IP family is skipped, reported as a problem and logged", async () => {
  const entries = ["127.0.0.1:1", "[::1]:2"];
  expect(await resolve(entries, "127.0.0.9:9")).toEqual({
    addresses: ["127.0.0.1:1"],
    problems: [expect.stringContaining("::1: not an IPv4 address")],
    warnings: [expect.stringContaining("::1: not an IPv4 address")],
  });
  expect((await resolve(entries, "[::9]:9")).addresses).toEqual(["[::1]:2"]);
});

test("a hostname is resolved with the system resolver", async () => {
  expect((await resolve(["localhost:5"], "127.0.0.9:9")).addresses).toEqual(["127.0.0.1:5"]);
});

test("host:port@server queries that DNS server for addresses of the replica's IP family", async () => {
  const asked: string[] = [];
  const server = createSocket("udp4", (query, from) => {
    asked.push(nameIn(query));
    server.send(answerTo(query, [192, 0, 2, 7]), from.port, from.address);
  });
  server.bind(0, "127.0.0.1");
  await once(server, "listening");
  const entry = `seeds.patina:8787@127.0.0.1:${server.address().port}`;
  const found = await resolve([entry], "127.0.0.9:9");
  server.close();
  expect(found).toEqual({ addresses: ["192.0.2.7:8787"], problems: [], warnings: [] });
  expect(asked).toEqual(["seeds.patina"]);
});

test("an unresolvable hostname is skipped and logged, and the other entries are still returned", async () => {
  const entries = ["nowhere.invalid:1", "127.0.0.1:2"];
  expect(await resolve(entries, "127.0.0.9:9")).toEqual({
    addresses: ["127.0.0.1:2"],
    problems: [expect.stringContaining("nowhere.invalid")],
    warnings: [expect.stringContaining("nowhere.invalid")],
  });
});

test("BootstrapNames resolves every minute, or with backoff from 5 s while an entry fails", async () => {
  const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });
  const periodsOf = async (entry: string): Promise<number[]> => {
    const names = new BootstrapNames([entry], "127.0.0.9:9", log);
    const periods: number[] = [];
    for (let look = 0; look < 6; look += 1) {
      await names.lookUpAll();
      let count = 1;
      while (!names.isDue()) count += 1;
      periods.push(count);
    }
    return periods;
  };
  expect(await periodsOf("127.0.0.1:1")).toEqual([12, 12, 12, 12, 12, 12]);
  expect(await periodsOf("[::1]:1")).toEqual([1, 2, 4, 8, 12, 12]);
});

test("isDue returns false while a lookup is in progress", async () => {
  const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });
  const names = new BootstrapNames(["[::1]:1"], "127.0.0.9:9", log);
  await names.lookUpAll();
  const looking = names.lookUpAll();
  for (let period = 0; period < 3; period += 1) expect(names.isDue()).toBe(false);
  await looking;
  expect([names.isDue(), names.isDue()]).toEqual([false, true]);
});

test("BootstrapNames has the IP addresses of its list while a name is still being resolved", async () => {
  const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });
  await using server = createSocket("udp4");
  await once(server.bind(0, "127.0.0.1"), "listening");
  const entries = [`seeds.patina:1@127.0.0.1:${server.address().port}`, "127.0.0.1:2"];
  const names = new BootstrapNames(entries, "127.0.0.9:9", log);
  const lookup = names.lookUpAll();
  const [query, from] = await once(server, "message");
  expect(names.addresses).toEqual(["127.0.0.1:2"]);
  server.send(answerTo(query, [192, 0, 2, 7]), from.port, from.address);
  await lookup;
  expect(names.addresses).toEqual(["127.0.0.1:2", "192.0.2.7:1"]);
});

/** Returns the name in the first question of a DNS message (RFC 1035, section 4.1.2). */
function nameIn(query: Buffer): string {
  const labels: string[] = [];
  for (let at = 12; query[at]; at += 1 + (query[at] ?? 0)) {
    labels.push(query.toString("latin1", at + 1, at + 1 + (query[at] ?? 0)));
  }
  return labels.join(".");
}

/** Builds a DNS response to `query` with one A record for the queried name. */
function answerTo(query: Buffer, ip: readonly number[]): Buffer {
  const question = query.subarray(12, query.indexOf(0, 12) + 5);
  const flagsAndCounts = [0x84, 0, 0, 1, 0, 1, 0, 0, 0, 0];
  const record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, ...ip];
  return Buffer.from([...query.subarray(0, 2), ...flagsAndCounts, ...question, ...record]);
}

async function resolve(
  entries: readonly string[],
  self: string,
): Promise<ResolvedBootstrap & { warnings: string[] }> {
  const warnings: string[] = [];
  const log = createLogger({ level: "warn", nowMs: () => 0, write: (line) => warnings.push(line) });
  return { ...(await resolveBootstrap(entries, self, log)), warnings };
}
