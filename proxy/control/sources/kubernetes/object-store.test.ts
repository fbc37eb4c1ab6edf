import { X509Certificate } from "node:crypto";
import { rootCertificates } from "node:tls";
import { expect, onTestFinished, test, vi } from "vitest";
import { CertificateStore } from "../../../certificates/certificate-store.ts";
import { memoryCertificateStore } from "../../../certificates/store-fixture.ts";
import { makeCustomCertificate } from "../../../testing/custom-certificates.ts";
import { createObjectStore, WITHDRAWN_MS } from "./object-store.ts";

const CERTIFICATE = { chain: rootCertificates[0] ?? "", key: "" };
const LEAF = new X509Certificate(CERTIFICATE.chain).raw.toString("base64");
const [OWN, FOREIGN] = [{ importedBy: "k8s:ams" }, { importedBy: "k8s:fra" }];

/** `records` has the fields of each name's uploaded certificate, which was issued at time 10. */
function createStore(records: Record<string, object>, hasOtherRegions = false) {
  const putCertificate = vi.fn<() => Promise<boolean>>().mockResolvedValue(true);
  const removeCertificate = vi.fn<() => Promise<boolean>>().mockResolvedValue(true);
  const get = (hostname: string) => {
    const usual = { leaf: "other", notBeforeMs: 10, notAfterMs: Infinity };
    const uploaded = records[hostname] ? { ...usual, ...records[hostname] } : null;
    return Promise.resolve({ hostname, uploaded });
  };
  const stubs = {
    get: get as never,
    putCertificate,
    removeCertificate,
    withdraw: () => Promise.resolve(),
  };
  const store = createObjectStore({
    backend: { get: () => Promise.resolve(null) } as never,
    certificates: Object.assign(new CertificateStore({} as never), stubs),
    hasEdgeKey: true,
    hasOtherRegions: () => Promise.resolve(hasOtherRegions),
    runsElsewhere: () => Promise.resolve(false),
    node: "here",
    region: "ams",
  });
  return { store, putCertificate, removeCertificate };
}

test.each([
  [11, {}, 1],
  [10, {}, 0],
  [9, FOREIGN, 0],
  [10, OWN, 0],
  [9, OWN, 1],
])(
  "a certificate from time %i replaces one from time 10 with the fields %j %i times",
  async (issuedMs, record, count) => {
    const { store, putCertificate } = createStore({ "shop.test": record });
    await store.putCertificate("shop.test", CERTIFICATE, issuedMs);
    expect(putCertificate).toHaveBeenCalledTimes(count);
  },
);

test.each<[Record<string, object>, boolean, number]>([
  [{ "shop.test": OWN }, false, 1],
  [{ "shop.test": FOREIGN }, false, 0],
  [{ "shop.test": {} }, false, 0],
  [{ "shop.test": OWN }, true, 0],
  [{ "shop.test": OWN, "*.test": {} }, true, 1],
  [{ "shop.test": OWN, "*.test": { notAfterMs: 20 } }, true, 0],
])(
  "with the records %j and other regions: %s, an unused certificate is removed immediately %i times",
  async (records, hasOtherRegions, count) => {
    const { store, removeCertificate } = createStore(records, hasOtherRegions);
    await store.removeCertificate("shop.test");
    expect(removeCertificate).toHaveBeenCalledTimes(count);
  },
);

test("a certificate that an earlier release stored is not rewritten, but is removed with its Secret", async () => {
  const { store, putCertificate, removeCertificate } = createStore({ "shop.test": { leaf: LEAF } });
  await store.putCertificate("shop.test", CERTIFICATE, 10);
  await store.removeCertificate("shop.test");
  expect(putCertificate).not.toHaveBeenCalled();
  expect(removeCertificate).toHaveBeenCalledOnce();
});

test("with several regions, a certificate is removed ten minutes after its Secret", async () => {
  const { ams, auditAfter, stored, writes } = await importInTwoRegions();
  await ams.removeCertificate("shop.test");
  const count = writes.length;
  await auditAfter(WITHDRAWN_MS / 2);
  expect(await stored()).not.toBeNull();
  expect(writes).toHaveLength(count);
  await auditAfter(WITHDRAWN_MS);
  expect(await stored()).toBeNull();
});

test.each(["ams", "fra"] as const)(
  "a withdrawn certificate stays in service if %s has its Secret, and is removed with that",
  async (region) => {
    const { auditAfter, put, stored, ...regions } = await importInTwoRegions();
    await regions.ams.removeCertificate("shop.test");
    await put(regions[region]);
    await auditAfter(2 * WITHDRAWN_MS, region === "fra" ? regions.ams : regions.fra);
    expect(await stored()).toMatchObject({ importedBy: `k8s:${region}` });
    expect(await stored()).not.toHaveProperty("isWithdrawn");
    await regions[region].removeCertificate("shop.test");
    await auditAfter(2 * WITHDRAWN_MS, regions[region]);
    expect(await stored()).toBeNull();
  },
);

/** Both regions have the same Secret, and `ams` has stored it first. */
async function importInTwoRegions() {
  const { store: certificates, writes } = memoryCertificateStore();
  const issuer = await makeCustomCertificate({ subject: "CN=Intermediate" });
  const leaf = await makeCustomCertificate({ subject: "CN=leaf", issuer, names: ["shop.test"] });
  vi.useFakeTimers({ toFake: ["Date"] });
  onTestFinished(() => void vi.useRealTimers());
  const storeOf = (region: string) =>
    createObjectStore({
      backend: { get: () => Promise.resolve(null) } as never,
      certificates,
      hasEdgeKey: true,
      hasOtherRegions: () => Promise.resolve(true),
      runsElsewhere: () => Promise.resolve(false),
      node: region,
      region,
    });
  const [ams, fra] = [storeOf("ams"), storeOf("fra")];
  const issuedMs = new X509Certificate(leaf.pem).validFromDate.getTime();
  const put = (store: typeof ams) =>
    store.putCertificate("shop.test", { chain: leaf.pem + issuer.pem, key: leaf.keyPem }, issuedMs);
  for (const store of [ams, fra]) await put(store);
  const auditAfter = async (ms: number, store = ams): Promise<void> => {
    vi.setSystemTime(Date.now() + ms);
    for (const name of await store.listCertificates()) await store.removeCertificate(name);
  };
  const stored = async () => (await certificates.get("shop.test")).uploaded;
  return { ams, fra, put, auditAfter, stored, writes };
}
