import { expect, test, vi } from "vitest";
import { APP_TOKEN_SETTINGS } from "../control/apps/tokens/app-limits.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import { NextTable, planOfNextBuilder } from "#routing/table/shared-table.ts";
import { UnattendedTable } from "#routing/table/unattended-table.ts";
import { machineAt, outcomeOf, queryOf, TestDns, TRUSTED } from "../testing/test-dns.ts";

const standpoint = { region: "ams" };
const stopA = rowOf("machines", ["a"], { id: "a", app_id: "shop", state: "stopped" });

function shop(): TestDns {
  const dns = new TestDns();
  dns.apply(
    machineAt("far", "10.0.0.3:80", { region: "SYD" }),
    machineAt("a", "10.0.0.1:80", { protocol: "tcp" }),
    machineAt("six", "[fdaa::6]:81"),
  );
  return dns;
}

/** Resolves a name until its answer comes from the cache, and returns that answer. */
function cache(dns: TestDns, name: string): unknown {
  const outcomes = [1, 2, 3].map(() => dns.resolve(name));
  expect(dns.metric("cache_hits_total")).toBe(1);
  return outcomes.at(-1);
}

function checkRow(id: string, status: string, service = "web") {
  return rowOf("checks", [id, service, "up"], { machine_id: id, service, name: "up", status });
}

test("the app, region, machine and nearest names list addresses, nearest first", () => {
  const dns = shop();
  expect(dns.resolve("shop")).toEqual(["10.0.0.1", "10.0.0.3"]);
  expect(dns.resolve("shop", "AAAA")).toEqual(["fdaa::6"]);
  expect(dns.resolve("shop", "ANY")).toEqual(["10.0.0.1", "10.0.0.3"]);
  expect(dns.resolve("syd.shop")).toEqual(["10.0.0.3"]);
  expect(dns.resolve("far.shop")).toEqual(["10.0.0.3"]);
  expect(dns.resolve("nearest.shop")).toEqual(["10.0.0.1"]);
  expect(dns.resolve("nearest.shop", "AAAA")).toEqual(["fdaa::6"]);
});

/** Returns a zone whose table has applied a new address for its only machine, but has not rebuilt the app. */
function inTheMiddleOfChange(): TestDns {
  const onRebuild = vi.fn<() => void>();
  const dns = new TestDns({}, { onRebuild });
  dns.apply(machineAt("a", "10.0.0.1:80"));
  onRebuild.mockImplementationOnce(() => {
    throw new Error("suspended");
  });
  expect(() => dns.apply(machineAt("a", "10.0.0.2:80"))).toThrow("suspended");
  return dns;
}

test("a query that arrives while an app's only address is being replaced gets the new address", () => {
  const dns = inTheMiddleOfChange();
  using _wait = vi.spyOn(Atomics, "wait").mockImplementation(() => {
    dns.apply();
    return "timed-out";
  });
  expect(dns.resolve("shop")).toEqual(["10.0.0.2"]);
});

test("a change that never finishes delays queries by at most 20 ms per second in total", () => {
  const dns = inTheMiddleOfChange();
  let pausedMs = 0;
  using _wait = vi.spyOn(Atomics, "wait").mockImplementation((_array, _index, _value, ms) => {
    pausedMs += ms ?? Number.POSITIVE_INFINITY;
    return "timed-out";
  });
  for (let second = 0; second < 2; second += 1) {
    pausedMs = 0;
    for (let query = 0; query < 100; query += 1) expect(dns.resolve("shop")).toBe("NODATA");
    expect(pausedMs).toBeGreaterThan(0);
    expect(pausedMs).toBeLessThanOrEqual(20);
    dns.nowMs += 1_000;
  }
});

test("a machine on this host comes first, followed by the host with the lowest measured RTT", () => {
  const dns = shop();
  dns.apply(
    machineAt("y", "10.0.0.8:80", { node: "close", region: "syd" }),
    machineAt("z", "10.0.0.9:80", { node: "here" }),
  );
  expect(dns.resolve("shop")).toEqual(["10.0.0.9", "10.0.0.1", "10.0.0.3", "10.0.0.8"]);
  dns.table.sampleRtt({ nodeId: "close" }, 1);
  expect(dns.resolve("shop")).toEqual(["10.0.0.9", "10.0.0.8", "10.0.0.1", "10.0.0.3"]);
});

test("a machine that this host has published in another region is not the nearest", () => {
  const dns = shop();
  const here = rowOf("nodes", ["here"], { id: "here", region: "ams" });
  dns.apply([here], machineAt("z", "10.0.0.9:80", { node: "here", region: "syd" }));
  expect(dns.resolve("nearest.shop")).toEqual(["10.0.0.1"]);
});

test("equally near machines take turns, also in cached answers, and stay ahead of distant ones", () => {
  const dns = new TestDns();
  const rtts = { a: 0.4, b: 0.7, c: 1.2, d: 100, e: 108 };
  for (const [at, [node, rttMs]] of Object.entries(rtts).entries()) {
    dns.apply(machineAt(node, `10.0.0.${at + 1}:80`, { node }));
    dns.table.sampleRtt({ nodeId: node }, rttMs);
  }
  const lastDigits = (name: string): string[] =>
    [0, 0.4, 0.99].map((draw) => {
      dns.draw = draw;
      return (dns.resolve(name) as string[]).map((ip) => ip.at(-1)).join("");
    });
  expect(lastDigits("shop")).toEqual(["12345", "23145", "31254"]);
  expect(lastDigits("ams.shop")).toEqual(["12345", "23145", "31254"]);
  expect(lastDigits("nearest.shop")).toEqual(["1", "2", "3"]);
  expect(dns.metric("cache_hits_total")).toBe(5);
  dns.apply(checkRow("c", "critical"));
  expect(lastDigits("nearest.shop")).toEqual(["1", "1", "2"]);
  dns.apply(machineAt("z", "10.0.0.9:80", { node: "here" }));
  expect(lastDigits("shop")).toEqual(["91245", "91245", "92154"]);
  expect(lastDigits("nearest.shop")).toEqual(["9", "9", "9"]);
});

test.each(["shop", "nearest.shop"])("the first address of %s varies across a large app", (name) => {
  const dns = new TestDns();
  const hosts = Array.from({ length: 100 }, (_, at) => `10.0.0.${at + 1}`);
  dns.apply(...hosts.map((host) => machineAt(host, `${host}:80`)));
  const firsts = Array.from({ length: 800 }, (_, at) => {
    dns.draw = at / 800;
    dns.nowMs += 250;
    return dns.resolve(name)[0];
  });
  expect(new Set(firsts).size).toBeGreaterThan(90);
});

test("an address is listed once, in any spelling, and only inside routing.machine_networks", () => {
  const dns = new TestDns({}, { isMachineHost: (host) => host !== "10.9.9.9" });
  const addresses = ["10.0.0.1:80", "10.0.0.1:81", "[::ffff:10.0.0.1]:82", "10.9.9.9:80", "x"];
  dns.apply(...addresses.map((address, at) => machineAt(`m${at}`, address)));
  expect(dns.resolve("shop")).toEqual(["10.0.0.1"]);
  expect(dns.resolve("m2.shop")).toEqual(["10.0.0.1"]);
  expect(dns.resolve("shop", "A", "10.9.9.9")).toBe("REFUSED");
});

test("each address of an app with many machines is listed once", () => {
  const dns = new TestDns();
  const hosts = Array.from({ length: 20 }, (_, at) => `10.0.0.${at + 1}`);
  dns.apply(...[...hosts, ...hosts].map((host, at) => machineAt(`m${100 + at}`, `${host}:80`)));
  expect(dns.resolve("shop")).toEqual(hosts);
});

test("SRV records have ports, priorities by distance and their targets' addresses", () => {
  const { answers, additionals } = shop().ask(queryOf("_web._tcp.shop.internal", "SRV"));
  expect(answers).toMatchObject([
    { data: { target: "a.shop.internal", port: 80, priority: 0 } },
    { data: { target: "six.shop.internal", port: 81, priority: 0 } },
    { data: { target: "far.shop.internal", port: 80, priority: 20 } },
  ]);
  expect(additionals).toMatchObject([
    { name: "a.shop.internal", type: "A", data: "10.0.0.1" },
    { name: "six.shop.internal", type: "AAAA", data: "fdaa::6" },
    { name: "far.shop.internal", type: "A", data: "10.0.0.3" },
  ]);
});

test.each([
  ["shop", "TXT", "NODATA"],
  ["shop", "SOA", "NODATA"],
  ["six.shop", "A", "NODATA"],
  ["_tcp.shop", "SRV", "NODATA"],
  ["_web._tcp.shop", "A", "NODATA"],
  ["idle", "A", "NODATA"],
  ["off.idle", "A", "NODATA"],
  ["ams.idle", "A", "NODATA"],
  ["nearest.idle", "A", "NODATA"],
  ["_web._tcp.idle", "SRV", "NODATA"],
  ["none", "A", "NXDOMAIN"],
  ["fra.shop", "A", "NXDOMAIN"],
  ["off.shop", "A", "NXDOMAIN"],
  ["x.a.shop", "A", "NXDOMAIN"],
  ["_udp.shop", "SRV", "NXDOMAIN"],
  ["_db._tcp.shop", "SRV", "NXDOMAIN"],
  ["x._web._tcp.shop", "SRV", "NXDOMAIN"],
])("%s %s is an authoritative %s with the zone's SOA record", (name, type, outcome) => {
  const dns = shop();
  dns.apply(machineAt("off", "10.0.1.1:80", { app: "idle", state: "stopped" }));
  const response = dns.ask(queryOf(`${name}.internal`, type));
  expect(outcomeOf(response)).toBe(outcome);
  expect(response).toMatchObject({
    flag_aa: true,
    authorities: [{ name: "internal", type: "SOA", ttl: 5, data: { minimum: 5 } }],
  });
});

test("the apex of a configured zone has SOA and NS records, and other zones are refused", () => {
  const dns = new TestDns({ zone: "Apps.Example." });
  const ask = (name: string, type: string) => outcomeOf(dns.ask(queryOf(name, type)));
  expect(ask("apps.example", "SOA")).toMatchObject([{ rname: "hostmaster.apps.example" }]);
  expect(ask("apps.example", "NS")).toEqual(["localhost"]);
  expect(ask("apps.example", "A")).toBe("NODATA");
  for (const name of [".", "example", "xapps.example", "shop.internal"]) {
    expect(ask(name, "A")).toBe("REFUSED");
  }
});

test("a cached answer repeats the letter case of each query", () => {
  const dns = shop();
  for (const name of ["shop.internal", "sHoP.InTeRnAl", "ShOp.iNtErNaL"]) {
    const { questions, answers } = dns.ask(queryOf(name, "AAAA"));
    expect([questions, answers]).toMatchObject([[{ name }], [{ name, data: "fdaa::6" }]]);
  }
  expect(dns.metric("cache_hits_total")).toBe(1);
});

test("a label that contains a dot does not match the name with two labels", () => {
  const dns = shop();
  expect(cache(dns, "a.shop")).toEqual(["10.0.0.1"]);
  const query = queryOf("a-shop.internal");
  query.write(".", query.indexOf("-"));
  expect(dns.ask(query).rcode).toBe("NXDOMAIN");
});

test("IDs that are not lower-case labels are encoded, and never match another app's name", () => {
  const dns = shop();
  dns.apply(
    machineAt("M.1", "10.0.2.1:80", { app: "Shop" }),
    machineAt("f".repeat(64), "10.0.2.2:80", { app: "Shop" }),
  );
  expect(dns.resolve("Shop")).toEqual(["10.0.0.1", "10.0.0.3"]);
  expect(dns.resolve("id--73686f70")).toBe("NXDOMAIN");
  const records = dns.resolve("_web._tcp.id--53686f70", "SRV") as { target: string }[];
  expect(records[0]?.target).toBe("id--4d2e31.id--53686f70.internal");
  const addresses = records.flatMap(({ target }) => outcomeOf(dns.ask(queryOf(target))));
  expect(addresses).toEqual(["10.0.2.1", "10.0.2.2"]);
});

test("a machine that is named like a region or nearest gets an encoded SRV target", () => {
  const dns = shop();
  dns.apply(machineAt("syd", "10.0.0.4:80"), machineAt("nearest", "10.0.0.5:80"));
  expect(dns.resolve("syd.shop")).toEqual(["10.0.0.3"]);
  expect(dns.resolve("nearest.shop")).toEqual(["10.0.0.1"]);
  const records = dns.resolve("_web._tcp.shop", "SRV") as { target: string }[];
  const addresses = records.flatMap(({ target }) => outcomeOf(dns.ask(queryOf(target))));
  expect(addresses).toEqual(["10.0.0.1", "10.0.0.5", "NODATA", "10.0.0.4", "10.0.0.3"]);
});

test.each<[string, (dns: TestDns) => unknown]>([
  ["it stops", (dns) => dns.apply(stopA)],
  ["a check fails", (dns) => dns.apply(checkRow("a", "critical"))],
  ["it is deleted", (dns) => dns.apply(rowOf("machines", ["a"], null))],
  ["its service is deleted", (dns) => dns.apply(rowOf("services", ["a", "web"], null))],
  ["it moves to another app", (dns) => dns.apply(machineAt("a", "10.0.0.1:80", { app: "b" }))],
  ["it is denied by a quarantined row", (dns) => dns.table.denied.deny(stopA)],
  ["it stops while the table is frozen", (dns) => dns.table.applyRemovalEarly(stopA)],
  ["it stops without a table thread", (dns) => new UnattendedTable(dns.shared).applyRemoval(stopA)],
])("a machine leaves a cached answer immediately when %s", (_, takeDown) => {
  const dns = shop();
  cache(dns, "shop");
  takeDown(dns);
  expect(dns.resolve("shop")).toEqual(["10.0.0.3"]);
});

test("a new machine enters the cached answers of a large app immediately", () => {
  const dns = new TestDns();
  for (let at = 0; at < 40; at += 1) dns.apply(machineAt(`m${at}`, `10.0.0.${at}:80`));
  expect(cache(dns, "new.shop")).toBe("NXDOMAIN");
  dns.apply(machineAt("new", "10.0.1.1:80"));
  expect(dns.resolve("new.shop")).toEqual(["10.0.1.1"]);
});

test("a machine with one failing service keeps only its own name and its other SRV records", () => {
  const dns = shop();
  const service = { machine_id: "a", name: "db", address: "10.0.0.1:5432", protocol: "tcp" };
  dns.apply(rowOf("services", ["a", "db"], service), checkRow("a", "critical"));
  expect(dns.resolve("shop")).toEqual(["10.0.0.3"]);
  expect(dns.resolve("a.shop")).toEqual(["10.0.0.1"]);
  expect(dns.resolve("_db._tcp.shop", "SRV")).toMatchObject([{ port: 5_432 }]);
  expect(dns.resolve("_web._tcp.shop", "SRV")).toHaveLength(2);
});

test("a machine on a host that is down is listed only if the app has no healthy machine", () => {
  const dns = new TestDns();
  dns.apply(
    rowOf("nodes", ["w"], { id: "w", actor_id: "actor", region: "ams", kind: "worker" }),
    machineAt("a", "10.0.0.1:80"),
    machineAt("b", "10.0.0.2:80", { node: "w" }),
  );
  expect(cache(dns, "shop")).toHaveLength(2);
  dns.table.setHostDown("actor", true);
  expect(dns.resolve("shop")).toEqual(["10.0.0.1"]);
  dns.apply(stopA);
  expect(dns.resolve("shop")).toEqual(["10.0.0.2"]);
});

test("a machine that refused the proxy's connection is omitted until its backoff ends", () => {
  const dns = new TestDns();
  dns.apply(hostnameRow("shop"), machineAt("a", "10.0.0.1:80"));
  const { candidate } = dns.table.pick("shop.test", [], dns.nowMs);
  dns.apply(machineAt("b", "10.0.0.2:80"));
  expect(cache(dns, "shop")).toHaveLength(2);
  dns.table.connectFailed(candidate!, dns.nowMs);
  expect(dns.resolve("shop")).toEqual(["10.0.0.2"]);
  dns.nowMs += 1_000;
  expect(dns.resolve("shop")).toHaveLength(2);
});

test("a machine gets the same bytes for another app as for one that does not exist", () => {
  const dns = shop();
  const names = ["bank.internal", "b.bank.internal", "_tcp.bank.internal"];
  const before = names.map((name) => dns.send(queryOf(name), "10.0.0.1"));
  dns.apply(machineAt("b", "10.0.1.1:80", { app: "bank" }));
  for (const name of names) expect(dns.ask(queryOf(name), "10.0.1.1").rcode).toBe("NOERROR");
  expect(names.map((name) => dns.send(queryOf(name), "10.0.0.1"))).toEqual(before);
  for (const from of ["10.0.0.1", "::ffff:10.0.0.1", "fdaa:0::6"]) {
    expect(dns.resolve("shop", "A", from)).toHaveLength(2);
  }
});

test("apps resolve each other only while both have the same dns_group, which needs an admin token", () => {
  const dns = shop();
  dns.apply(machineAt("b", "10.0.1.1:80", { app: "bank" }));
  const resolveAfter = (app: string, settings: object) => {
    dns.apply(settingsRow(settings, app));
    return dns.resolve("bank", "A", "10.0.0.1");
  };
  expect(resolveAfter("shop", { dns_group: "acme" })).toBe("NXDOMAIN");
  expect(resolveAfter("bank", { request_headers: { dns_group: "acme" } })).toBe("NXDOMAIN");
  expect(resolveAfter("bank", { dns_group: "acme" })).toEqual(["10.0.1.1"]);
  expect(resolveAfter("shop", { dns_group: "other" })).toBe("NXDOMAIN");
  expect(APP_TOKEN_SETTINGS.has("dns_group")).toBe(false);
});

test("an address that unrelated apps share resolves nothing until only one tenant is left", () => {
  const dns = shop();
  dns.apply(machineAt("b", "10.0.0.1:81", { app: "bank" }));
  for (const app of ["shop", "bank"]) expect(dns.resolve(app, "A", "10.0.0.1")).toBe("REFUSED");
  expect(dns.metric("denied_total", "shared")).toBe(2);
  dns.apply(stopA);
  expect(dns.resolve("bank", "A", "10.0.0.1")).toEqual(["10.0.0.1"]);
  expect(dns.resolve("shop", "A", "10.0.0.1")).toBe("NXDOMAIN");
});

test("an outbound-only host cannot lock a tenant out by publishing its address", () => {
  const dns = shop();
  for (let at = 0; at < 1_000; at += 1)
    dns.apply(machineAt(`home~m${at}`, "10.0.0.1:81 via home", { app: `app${at}` }));
  expect(dns.resolve("shop", "A", "10.0.0.1")).toHaveLength(2);
  dns.apply(rowOf("services", ["home~m0", "web"], null));
  expect(dns.resolve("shop", "A", "10.0.0.1")).toHaveLength(2);
});

test("an address identifies a starting machine, and nothing after the machine has left it", () => {
  const dns = shop();
  const before = dns.table.bytesUsed;
  for (let at = 0; at < 9; at += 1) {
    dns.apply(machineAt(`m${at}`, `10.0.5.1:${at + 1}`, { state: "starting" }));
  }
  for (let at = 0; at < 9; at += 1) {
    expect(dns.resolve("shop", "A", "10.0.5.1")).toHaveLength(2);
    dns.apply(rowOf("services", [`m${at}`, "web"], null), rowOf("machines", [`m${at}`], null));
  }
  expect(dns.resolve("shop", "A", "10.0.5.1")).toBe("REFUSED");
  expect(dns.metric("denied_total", "unknown")).toBe(1);
  // The index of machines has grown by one size class.
  expect(dns.table.bytesUsed - before).toBeLessThanOrEqual(256);
});

test("a machine outside the allowed networks is refused", () => {
  const dns = new TestDns();
  dns.apply(machineAt("a", "172.16.0.1:80"));
  expect(dns.resolve("shop", "A", "172.16.0.1")).toBe("REFUSED");
  expect(dns.metric("denied_total", "network")).toBe(1);
});

test("queries get SERVFAIL until the table is ready and has a directory", () => {
  const dns = new TestDns({}, { hasDirectory: false });
  dns.apply(machineAt("a", "10.0.0.1:80", { protocol: "udp" }));
  const restore = (hasDirectory: boolean) =>
    new RoutingTable({ standpoint, shared: dns.shared, hasDirectory });
  expect(dns.resolve("shop")).toBe("SERVFAIL");
  restore(true);
  expect(dns.resolve("_web._udp.shop", "SRV", "10.0.0.1")).toHaveLength(1);
  restore(false).apply(rowsEvent(machineAt("a", "10.0.0.2:80")));
  expect(dns.resolve("shop")).toBe("SERVFAIL");
  restore(true);
  expect(dns.resolve("shop", "A", "10.0.0.1")).toBe("REFUSED");
  expect(dns.resolve("shop", "A", "10.0.0.2")).toEqual(["10.0.0.2"]);
  dns.responder.zone.isReady = false;
  expect(dns.resolve("shop", "A", TRUSTED)).toBe("SERVFAIL");
});

test("answers switch to the table of a replacement table thread when it is published", () => {
  const dns = new TestDns();
  dns.apply(machineAt("a", "10.0.0.1:80"));
  const shared = planOfNextBuilder(dns.shared);
  expect(new NextTable(shared).clear()).toBe(true);
  const next = new RoutingTable({ standpoint, shared, hasDirectory: true });
  next.apply(rowsEvent([...machineAt("a", "10.0.0.1:80"), ...machineAt("b", "10.0.0.2:80")]));
  expect(cache(dns, "shop")).toEqual(["10.0.0.1"]);
  next.publish();
  expect(dns.resolve("shop", "A", "10.0.0.2")).toEqual(["10.0.0.1", "10.0.0.2"]);
});
