import { expect, test } from "vitest";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { type Output, outputKey } from "./core/model.ts";
import { fingerprintOf, type ListedObject } from "./object-store.ts";
import { ObjectWriter } from "./object-writer.ts";

test("another node's objects are reported only if they appear after the takeover", async () => {
  const foreign = { id: "k8s:host:a.test", fingerprint: "", otherOwner: "fra-1" };
  let apps: ListedObject[] = [];
  const failures = new Map<string, string | null>();
  const unused = () => Promise.reject(new Error("this test publishes nothing"));
  const writer = new ObjectWriter({
    store: {
      list: (kind) => Promise.resolve({ objects: kind === "apps" ? apps : [], next: null }),
      remove: () => Promise.resolve(void (apps = [])),
      put: unused,
      putCertificate: unused,
      removeCertificate: unused,
      listCertificates: () => Promise.resolve([]),
    },
    onFailure: (key, message) => failures.set(key, message),
  });
  const auditAt = async (minute: number, stored: readonly (typeof foreign)[]) => {
    apps = stored.map((one) => ({ ...one, name: "", appId: undefined }));
    while (await writer.step(minute * 60_000));
    return [...failures.values()].filter(Boolean);
  };
  expect(await auditAt(0, [foreign])).toEqual([]);
  expect(await auditAt(1, [foreign])).toEqual([
    expect.stringContaining("node fra-1 also publishes"),
  ]);
  expect(await auditAt(2, [])).toEqual([]);
});

test("the first audit removes a certificate whose Secret was deleted while no session ran", async () => {
  const removed: string[] = [];
  const unused = () => Promise.reject(new Error("this test publishes nothing"));
  const writer = new ObjectWriter({
    store: {
      list: () => Promise.resolve({ objects: [], next: null }),
      remove: unused,
      put: unused,
      putCertificate: unused,
      removeCertificate: (name) => Promise.resolve(void removed.push(name)),
      listCertificates: () => Promise.resolve(["old.test"]),
    },
    onFailure: () => undefined,
  });
  while (await writer.step(0));
  expect(removed).toEqual(["old.test"]);
});

test.each([
  [100, 10],
  [5_000, 3],
])(
  "with %i objects, ten minutes have %i audits of them, and ten of the certificates",
  async (count, audits) => {
    const calls = { lists: 0, certificates: 0 };
    const done = () => Promise.resolve();
    const writer = new ObjectWriter({
      store: {
        list: (kind) => {
          if (kind === "hostnames") calls.lists += 1;
          return Promise.resolve({ objects: [], next: null });
        },
        put: done,
        remove: done,
        putCertificate: done,
        removeCertificate: done,
        listCertificates: () => Promise.resolve(((calls.certificates += 1), [])),
      },
      onFailure: () => undefined,
    });
    const outputs = Array.from({ length: count }, (_, at): Output => ({
      kind: "hostnames",
      id: `${at}.test`,
      body: { app: "a" },
    }));
    writer.update(new Map(outputs.map((one) => [outputKey(one), one])));
    while (await writer.step(0));
    Object.assign(calls, { lists: 0, certificates: 0 });
    for (let minute = 1; minute <= 10; minute += 1) while (await writer.step(minute * 60_000));
    expect(calls).toEqual({ lists: audits, certificates: 10 });
  },
);

const APP = "k8s:service:a:web";
const LIMITS = { rate_limits: [{ requests: 1, window_ms: 1_000, path_prefix: "/login/*" }] };
const ROUTES = { routes: [{ match: { headers: { a: "b,c" } }, to: { app: APP } }] };

test.each([
  ["a new app gets no machine", null, [], 2],
  ["an existing app keeps its settings and gets its machines", {}, ["pod"], 1],
  ["an app that already has it is taken over", LIMITS, [APP, "pod"], 0],
])("with an access rule that cannot work, %s", async (_name, stored, ids, failureCount) => {
  const [written, failures]: [string[], string[]] = [[], []];
  const unused = () => Promise.reject(new Error("this test removes nothing"));
  const settings = stored && APP_SETTINGS.toColumn(stored);
  const fingerprint = fingerprintOf("apps", { id: APP, name: "", defaultService: null, settings });
  const apps = stored
    ? [{ id: APP, fingerprint, otherOwner: "fra-1", name: "", appId: undefined }]
    : [];
  const writer = new ObjectWriter({
    store: {
      list: (kind) => Promise.resolve({ objects: kind === "apps" ? apps : [], next: null }),
      put: ({ document }) => Promise.resolve(void written.push(document.id)),
      remove: unused,
      putCertificate: unused,
      removeCertificate: unused,
      listCertificates: () => Promise.resolve([]),
    },
    onFailure: (_key, message) => void (message && failures.push(message)),
  });
  const outputs: Output[] = [
    { kind: "apps", id: APP, body: { settings: LIMITS } },
    { kind: "apps", id: "k8s:host:a.test", body: { settings: ROUTES } },
    { kind: "machines", id: "pod", body: { app: APP, state: "started" } },
  ];
  writer.update(new Map(outputs.map((one) => [outputKey(one), one])));
  while (await writer.step(0));
  expect(written.toSorted()).toEqual(["k8s:host:a.test", ...ids]);
  expect(failures).toHaveLength(failureCount);
});
