import { expect, test } from "vitest";
import { readDocumentFile, type DocumentFile } from "./document-file.ts";

const service = { name: "80", address: "192.0.2.1:80", soft_limit: 20, hard_limit: 30 };
const check = {
  name: "1",
  service: "80",
  type: "http",
  port: 81,
  tls: false,
  headers: { port: "81", tls: "true" },
  interval: 5_000,
  timeout: 1_000,
  grace_period: 0,
  success_threshold: 2,
  failure_threshold: 4,
};
const settings = {
  response_timeout_ms: 5_000,
  body_bytes_max: 1_000,
  queue_share: 0.25,
  redirect_https: true,
  compression: true,
  maintenance: false,
  auto_start_machines: true,
  min_machines_running: 2,
  rate_limits: [{ requests: 10, window_ms: 1_000, burst: 20 }],
  split: { to: [{ version: "1", weight: 90 }] },
  routes: [
    { match: [{ path_prefix: "/a" }], strip_prefix: true },
    { match: [{ path: "/b" }], redirect: { port: 8_443, status: 308 } },
    { match: [{ path: "/c" }], respond: { status: 410 } },
  ],
};
const machine = { id: "7", app: "8", state: "started", version: "9" };

function read(content: object, { isQuoted = false } = {}): DocumentFile {
  const text = JSON.stringify(content, (_name, value: unknown) =>
    isQuoted && (typeof value === "number" || typeof value === "boolean") ? String(value) : value,
  );
  return readDocumentFile("a.json", Buffer.from(text), "json");
}

test("a file with all numbers and booleans in quotes declares the same objects", () => {
  const content = {
    apps: [{ id: "8", settings }],
    machines: [{ ...machine, services: [service], checks: [check] }],
  };
  const [plain, quoted] = [read(content), read(content, { isQuoted: true })];
  expect([plain.errors, quoted.errors]).toEqual([[], []]);
  expect(quoted.objects[0]?.declaration).toEqual(plain.objects[0]?.declaration);
  expect(quoted.objects[1]).toEqual(plain.objects[1]);
});

test.each(["", "1.000", "1,000", "0x10", "-1", "20 requests"])(
  "the limit %j is rejected, with its field and value",
  (value) => {
    const { errors } = read({ ...machine, services: [{ ...service, hard_limit: value }] });
    expect(errors).toEqual([expect.stringContaining(`hard_limit: found "${value}"`)]);
  },
);

test("a quoted interval that is too small to be milliseconds is rejected", () => {
  const checks = [{ ...check, interval: "5" }];
  expect(read({ ...machine, services: [service], checks }).errors).toEqual([
    expect.stringContaining("interval: found 5"),
  ]);
});
