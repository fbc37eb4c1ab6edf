import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { createServer } from "node:tls";
import { expect, test, vi } from "vitest";
import { PatinaError } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { NO_ADDRESS } from "#model/rows/grants.ts";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { createRestrictedCredentials } from "../../enrollment/signer/restricted-credentials-fixture.ts";
import { LeaseBook } from "../core/leases.ts";
import { SimulatedHost } from "../host-fixture.ts";
import { Carrier, type CarrierOptions } from "./carrier.ts";

const nowMs = Date.now();
const authority = await createCertificateAuthority({ nowMs });

test("a member admits hosts again after its store has failed once, and never one from another CA", async () => {
  let failures = 1;
  const watchTable = async () => {
    if (failures-- > 0) throw new PatinaError("STORE_BUSY", "the database is locked");
    return null;
  };
  const issuers = [authority, authority, await createCertificateAuthority({ nowMs })];
  expect(await rejectionsOf(issuers, { replica: { store: { watchTable } } })).toEqual([
    expect.stringContaining("the database is locked"),
    "reached the grants",
    expect.stringContaining("from another cluster"),
  ]);
});

test("a member rejects a second agent of a host before it publishes that agent's identity", async () => {
  const book = new LeaseBook();
  const lease = { epoch: 1, instance: "first", isCertified: true, isUp: true, rttMs: 1 };
  book.set("r", "other-member", lease, 0);
  expect(await rejectionsOf([authority], {}, book)).toEqual([
    expect.stringContaining("another agent with the name and key of r"),
  ]);
});

test.each([
  ["only redirects a new agent if another member has the lease", "other-member", []],
  ["logs a second agent if it has the lease itself", "self", ["uplink-duplicate"]],
])("a member %s", async (_title, member, events) => {
  const book = new LeaseBook();
  book.set("r", member, { epoch: 1, instance: "5", isCertified: true, isUp: true, rttMs: 1 }, 0);
  const warn = vi.fn<(event: string) => void>();
  const host = { ip: NO_ADDRESS, hello: { isCopy: member === "self" } };
  await rejectionsOf([authority], { log: { warn } }, book, host);
  expect(warn.mock.calls.map(([event]) => event)).toEqual(events);
});

test.each([
  ["admits the holder from any address", { instance: "5" }, {}],
  ["rejects a copy, even if its clock is behind", { instance: "1" }, {}],
  ["admits an original that returns", { instance: "1", isResuming: true }, {}],
  ["rejects a copy that returns", { instance: "9", isResuming: true }, {}],
  ["admits a restarted agent after an outage", { instance: "9" }, { isUp: false }],
  ["rejects a known copy during an outage", { isCopy: true, isResuming: true }, { isUp: false }],
])("for an outbound-only host, a member %s", async (title, hello, change) => {
  const book = new LeaseBook();
  const lease = { epoch: 1, instance: "5", isCertified: true, isUp: true, rttMs: 1 };
  for (const one of [lease, { ...lease, ...change }])
    book.set("r", "other-member", one, performance.now());
  const [reason] = await rejectionsOf([authority], {}, book, { ip: NO_ADDRESS, hello });
  expect(reason).toContain(title.startsWith("admits") ? "reached the grants" : "another agent");
});

/** Connects the host `r` with a certificate from each issuer, and returns why the member rejected it. */
async function rejectionsOf(
  issuers: readonly (typeof authority)[],
  overrides: object,
  book = new LeaseBook(),
  { ip = "127.0.0.1", hello = {} } = {},
): Promise<string[]> {
  const own = await issueServerCertificate(authority, { nowMs, addresses: ["127.0.0.1"] });
  const carrier = new Carrier({
    self: { node: "member", region: "ams" },
    replica: { actorId: "self", store: { watchTable: async () => null } },
    view: { hosts: new Map(), members: new Map(), book },
    quotas: { machinesMax: 100, rowsPerSecond: 20 },
    isMemberUp: () => true,
    grants: { onChange: () => () => undefined, admit: async () => "reached the grants" },
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    authorities: () => [new X509Certificate(authority.certificatePem)],
    isRemoved: () => false,
    isSuperseded: () => false,
    isSelfRemoved: () => false,
    isImpaired: () => false,
    onWriteFailure: () => undefined,
    ...overrides,
  } as unknown as CarrierOptions);
  const tls = {
    cert: own.certificatePem,
    key: own.keyPem,
    requestCert: true,
    rejectUnauthorized: false,
  };
  await using server = createServer(tls, (socket) =>
    carrier.accept(
      socket.on("error", () => socket.destroy()),
      () => undefined,
    ),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const member = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const reasons: string[] = [];
  for (const issuer of issuers) {
    const identity = { name: "r", region: "ams", pool: null, ip };
    using host = new SimulatedHost({
      member,
      hello,
      ca: authority.certificatePem,
      credentials: await createRestrictedCredentials(issuer, identity),
      onMessage: (message) => void (message.kind === "rejected" && reasons.push(message.reason)),
    });
    expect(await host.accepted).toBe(false);
  }
  return reasons;
}
