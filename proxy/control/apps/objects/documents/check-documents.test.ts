import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { StoredObject } from "#replica/store/write/objects.ts";
import { parseJson } from "#replica/api/body/api-json.ts";
import { readDocument } from "./documents.ts";
import { printObject } from "./print-object.ts";
import { printDuration, readDuration } from "#base/text/duration.ts";
import { SettingsSchema } from "#model/settings/settings-schema.ts";

test.each([
  ["10s", 10_000],
  ["500ms", 500],
  ["1m30s", 90_000],
  ["1.5h", 5_400_000],
  [" 2S ", 2_000],
  [15_000n, 15_000],
  [0n, 0],
  // A small number is ambiguous: it could mean seconds or milliseconds.
  [10n, null],
  ["10", null],
  ["", null],
  ["10 parsecs", null],
  [-5_000n, null],
  [1e300, null],
])("readDuration(%o) returns %o", (written, ms) => {
  expect(readDuration(written)).toBe(ms);
});

test("readDuration parses the output of printDuration", async () => {
  await fc.assert(
    fc.property(fc.nat(86_400_000), (ms) => {
      expect(readDuration(printDuration(ms))).toBe(ms);
    }),
  );
});

test("a check with a type gets default timings, and its printed form parses to the same check", () => {
  const checks = [
    { name: "web", service: "web", type: "HTTP" },
    { name: "admin", port: 9_000n, type: "http", path: "/up", headers: { host: "a" }, tls: true },
    { name: "rpc", service: "web", type: "grpc", grpc_service: "shop.Cart", interval: "1m" },
    { name: "port", service: "web", type: "tcp", failure_threshold: 1n, grace_period: 90_000n },
  ];
  const { document, warnings } = read(checks);
  expect(warnings).toEqual([]);
  expect(document.checks[0]).toEqual({
    name: "web",
    service: "web",
    status: "critical",
    definition: {
      type: "http",
      port: null,
      tls: null,
      method: "GET",
      path: "/",
      headers: {},
      grpcService: "",
      intervalMs: 10_000,
      timeoutMs: 2_000,
      graceMs: 0,
      successes: 1,
      failures: 3,
    },
  });
  const stored: StoredObject<"machines"> = { ...document, nodeId: "here", updatedAtMs: 0 };
  const printed = parseJson(
    JSON.stringify(printObject("machines", stored, new SettingsSchema({}))),
  );
  const { checks: again } = (printed.ok ? printed.value : {}) as { checks: unknown[] };
  expect(read(again)).toEqual({ document, warnings: [] });
});

test.each([
  [{}, "checks.0.status", '"type"'],
  [{ type: "icmp" }, "checks.0.type", '"grpc"'],
  [{ type: "http", service: "wbe" }, "checks.0.service", "which has web"],
  [{ type: "http", service: "" }, "checks.0.service", '"port"'],
  [{ type: "http", interval: 10n }, "checks.0.interval", '"10s"'],
  [{ type: "http", interval: "1ms" }, "checks.0.interval", "100ms to 86400s"],
  [{ type: "http", path: "http://192.0.2.9/" }, "checks.0.path", "begins with /"],
  [{ type: "http", path: "/ HTTP/1.1\r\nx: y" }, "checks.0.path", "without spaces"],
  [{ type: "http", headers: { a: "b\r\nc: d" } }, "checks.0.headers.a", "a header's value"],
  [{ type: "http", method: "DELETE" }, "checks.0.method", '"HEAD"'],
  [{ type: "http", port: 0n }, "checks.0.port", "1 to 65535"],
])(
  "a check with %o is rejected with an error that lists the allowed values",
  (fields, place, allowed) => {
    const body = machineWith([{ name: "c", service: "web", ...fields }]);
    const result = readDocument("machines", "m", body);
    expect(result).toEqual({ ok: false, error: [expect.stringContaining(allowed)] });
    expect(result.ok ? "" : result.error[0]).toMatch(new RegExp(`^${place}: found`));
  },
);

test("check fields that have no effect produce warnings", () => {
  const own = { name: "own", service: "web", status: "passing", interval: "10s" };
  const port = { name: "port", service: "web", type: "tcp", path: "/" };
  const { document, warnings } = read([own, port]);
  expect(document.checks[0]).toEqual({ name: "own", service: "web", status: "passing" });
  expect(warnings).toEqual([
    'checks.0.interval: has no effect without "type"',
    'checks.1.path: has no effect with "type": "tcp"',
  ]);
});

function read(checks: readonly unknown[]) {
  const result = readDocument("machines", "m", machineWith(checks));
  if (!result.ok) throw new Error(result.error.join("\n"));
  return result.value;
}

function machineWith(checks: readonly unknown[]): unknown {
  const services = [{ name: "web", address: "192.0.2.1:80" }];
  return { app: "a", state: "started", services, checks };
}
