import * as fc from "fast-check";
import { expect, test } from "vitest";
import { HOST_MARKS } from "#base/net/host-port.ts";
import { parseJson, printSqlValue } from "#replica/api/body/api-json.ts";
import { readDocument } from "./documents.ts";
import { readHostname } from "./hostname.ts";
import { readStatement, readStatements } from "#replica/api/body/statements.ts";

/** Generates arbitrary JSON values as the API parses them, with integers as bigint. */
const anyJson = fc.json({ maxDepth: 5 }).map((text) => {
  const parsed = parseJson(text);
  return parsed.ok ? parsed.value : null;
});

/** Generates values with real field names, so that validation gets past the first field. */
const nearlyRight = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    anyJson,
    fc.constantFrom("a", "started", "127.0.0.1:80", "passing", 1n, -1n, 1.5, null, true),
    fc.array(tie("value"), { maxLength: 4 }),
    fc.dictionary(fc.constantFrom(...fieldNames()), tie("value"), { maxKeys: 6 }),
  ),
})).value;

test("readDocument does not throw on arbitrary JSON", async () => {
  const kinds = fc.constantFrom("nodes", "apps", "hostnames", "machines");
  await fc.assert(
    fc.property(kinds, fc.string(), nearlyRight, (kind, id, body) => {
      const read = readDocument(kind, id, body);
      if (!read.ok) expect(read.error.length).toBeGreaterThan(0);
    }),
    { numRuns: 500 },
  );
});

test("readStatement and readStatements do not throw on arbitrary JSON", async () => {
  await fc.assert(
    fc.property(nearlyRight, (body) => {
      readStatement(body);
      readStatements(body);
      readStatements([["SELECT 1", body]]);
      readStatements([{ query: "SELECT 1", named_params: body }]);
    }),
    { numRuns: 500 },
  );
});

test("parseJson does not throw on arbitrary input", async () => {
  await fc.assert(fc.property(fc.oneof(fc.string(), fc.json()), (text) => void parseJson(text)));
  expect(parseJson("[".repeat(100_000)).ok).toBe(false);
  expect(parseJson("[".repeat(100_000) + "]".repeat(100_000)).ok).toBe(false);
});

test("a SQLite value keeps its value and type in a JSON round trip", async () => {
  const real = fc
    .double({ noNaN: true, noDefaultInfinity: true })
    .filter((one) => !Object.is(one, -0));
  const integer = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
  await fc.assert(
    fc.property(fc.oneof(real, integer, fc.string(), fc.constant(null)), (value) => {
      const parsed = parseJson(JSON.stringify([printSqlValue(value)]));
      expect(parsed).toEqual({ ok: true, value: [value] });
    }),
  );
});

test.each([
  [
    { query: "SELECT 1", params: {} },
    { ok: true, value: { sql: "SELECT 1", params: {} } },
  ],
  [["SELECT ?", [true]], { ok: true, value: { sql: "SELECT ?", params: [1n] } }],
  [["SELECT ?", [[]]], { ok: true, value: { sql: "SELECT ?", params: [new Uint8Array()] } }],
  [["SELECT ?", [2n ** 64n]], { ok: true, value: { sql: "SELECT ?", params: [2 ** 64] } }],
])("readStatement parses %o", (body, statement) => {
  expect(readStatement(body)).toEqual(statement);
});

test.each([
  ["nodes", "n", { actor: "x", latitude: 91n, longitude: "east", kind: "cloud" }],
  ["machines", "no space", {}],
  ["hostnames", "a b", { app: "a" }],
] as const)("readDocument rejects an invalid %s document", (kind, id, body) => {
  expect(readDocument(kind, id, body).ok).toBe(false);
});

test.each([
  ["Shop.Example.", "shop.example"],
  ["my_app.example", "my_app.example"],
  ["bücher.example", "xn--bcher-kva.example"],
  ["192.0.2.1", "192.0.2.1"],
  ["2001:DB8:0::1", "[2001:db8::1]"],
  ["[2001:db8::1]", "[2001:db8::1]"],
  ["*.Shop.example", "*.shop.example"],
])("the hostname %s is normalized to the form that requests use", (written, stored) => {
  expect(readDocument("hostnames", written, { app: "a" })).toMatchObject({
    ok: true,
    value: { document: { id: stored }, warnings: [] },
  });
});

test("readHostname accepts every character that is valid in a request's host and rejects malformed names", () => {
  // `*` is excluded because it is reserved for wildcards.
  const marks = HOST_MARKS.split("").filter((mark) => mark !== "*");
  for (const mark of marks) expect(readHostname(`a${mark}b`)).toBe(`a${mark}b`);
  for (const other of [
    "a*b",
    "*",
    "*.",
    ".",
    "",
    ".a",
    "a/b",
    "a:80",
    "http://a",
    "fe80::1%eth0",
  ]) {
    expect(readHostname(other), other).toBeNull();
  }
});

test.each([
  "0.0.0.0:3000",
  "[::]:3000",
  "[0:0::0]:80",
  "[::ffff:0.0.0.0]:80",
  "255.255.255.255:80",
  "224.0.0.1:80",
  "[ff02::1]:80",
  "[fe80::1]:80",
])("the service address %s is rejected because remote edges cannot reach it", (address) => {
  const read = readDocument("machines", "m", machineWith({ address }));
  expect(read).toEqual({ ok: false, error: [expect.stringContaining("that edges can reach")] });
});

test.each([
  [{ state: "running" }, ['state: "running" is not known', 'only machines in state "started"']],
  [
    { service: { protocol: "htpp" } },
    ['services.0.protocol: "htpp" is not known', 'are "http", "https"'],
  ],
  [{ service: { soft_limit: 30n, hard_limit: 25n } }, ["services.0.soft_limit: 30 is above", "25"]],
  [{ checked: "wbe" }, ['checks.0.service: the machine has no service "wbe"', "it has web"]],
])("a machine with %o is accepted with a warning", (odd, parts) => {
  const read = readDocument("machines", "m", machineWith(odd));
  expect(read.ok && read.value.warnings).toEqual([expect.any(String)]);
  for (const part of parts) expect(read.ok && read.value.warnings[0]).toContain(part);
});

test("state, protocol and status are case-insensitive, and common values produce no warnings", () => {
  const odd = {
    state: " Started",
    service: { protocol: "HTTP", soft_limit: 5n },
    status: "Passing",
  };
  expect(readDocument("machines", "m", machineWith(odd))).toMatchObject({
    ok: true,
    value: {
      document: {
        state: "started",
        services: [{ protocol: "http" }],
        checks: [{ status: "passing" }],
      },
      warnings: [],
    },
  });
  for (const state of ["created", "stopped", "destroyed"]) {
    const read = readDocument(
      "machines",
      "m",
      machineWith({ state, service: { protocol: "tcp" } }),
    );
    expect(read.ok && read.value.warnings).toEqual([]);
  }
});

function machineWith({
  address = "192.0.2.1:80",
  state = "started",
  service = {},
  checked = "web",
  status = "passing",
}: {
  address?: string;
  state?: string;
  service?: Readonly<Record<string, unknown>>;
  checked?: string;
  status?: string;
}): unknown {
  return {
    app: "a",
    state,
    services: [{ name: "web", address, ...service }],
    checks: [{ service: checked, name: "up", status }],
  };
}

function fieldNames(): string[] {
  const fields =
    "app region state services checks name address protocol status soft_limit hard_limit service " +
    "actor kind latitude longitude type port interval headers query params named_params __proto__ constructor :a";
  return fields.split(" ");
}
