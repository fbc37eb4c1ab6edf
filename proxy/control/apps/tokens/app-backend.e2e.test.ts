/** Tests the checks on an app token's writes, against a real store. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { confineToApp } from "./app-backend.ts";
import type { Claim } from "./other-regions.ts";
import type { AppGrant } from "../../token-info.ts";

const DENIED = { code: "TOKEN_SCOPE" };
let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});

afterAll(() => api.stop());

test("an app token cannot fill an empty app row that leaves another region's settings in effect", async () => {
  await api.backend.put("apps", { id: "empty", name: "Empty" });
  const regions = { isTaken: () => Promise.resolve(true) };
  const confined = confineToApp(api.backend, grantOf("empty"), regions);
  const results = await Promise.allSettled([
    confined.put("apps", { id: "empty", name: "", defaultService: "web" }),
    confined.patchApp("empty", { set: { via: true }, unset: [] }),
  ]);
  expect(results).toMatchObject([{ reason: DENIED }, { reason: DENIED }]);
});

test.each([
  [true, "rejected"],
  [false, "fulfilled"],
])(
  "without an edge, the new hostname of a token with custom_domains = %s is %s",
  async (custom_domains, status) => {
    const id = `${status}.customer.com`;
    const isTaken = async ({ isContested }: Claim) =>
      isContested === true ? await Promise.reject(new Error("no edge responds")) : false;
    const grant = { ...grantOf("saas"), hostnames: custom_domains ? [] : [id], custom_domains };
    const written = confineToApp(api.backend, grant, { isTaken }).put("hostnames", {
      id,
      appId: "saas",
    });
    expect(await Promise.allSettled([written])).toMatchObject([{ status }]);
  },
);

test("an app token cannot publish a deleted protected app, even without routes, until an admin has", async () => {
  const settings = api.backend.settings.toColumn({ ip_allow: ["192.0.2.1"] });
  const hostname = { id: "gone.test", appId: "gone" };
  await api.backend.put("apps", { id: "gone", name: "", settings });
  await api.backend.put("hostnames", hostname);
  await api.backend.remove("apps", "gone");
  const confined = confineToApp(api.backend, { ...grantOf("gone"), hostnames: [hostname.id] });
  await expect(confined.put("apps", { id: "gone", name: "" })).rejects.toMatchObject(DENIED);
  await expect(confined.patchApp("gone", { set: { via: true }, unset: [] })).rejects.toMatchObject(
    DENIED,
  );
  await confined.remove("hostnames", hostname.id);
  await expect(confined.put("hostnames", hostname)).rejects.toMatchObject(DENIED);
  await expect(confined.put("machines", machineOf("gone-1", "gone"))).rejects.toMatchObject(DENIED);
  await api.backend.put("apps", { id: "gone", name: "" });
  expect(await confined.put("hostnames", hostname)).toMatchObject({ existed: true });
});

test("an app token cannot request a certificate from the internal CA", async () => {
  const confined = confineToApp(api.backend, { ...grantOf("nas"), hostnames: ["nas.lan"] });
  const hostname = { id: "nas.lan", appId: "nas" };
  await expect(confined.put("hostnames", { ...hostname, tls: "internal" })).rejects.toMatchObject(
    DENIED,
  );
  await confined.put("hostnames", { ...hostname, tls: "auto" });
  expect(await api.backend.get("hostnames", hostname.id)).toMatchObject({ tls: "auto" });
});

test("the default machine prefix omits the prefixes of apps with longer names", async () => {
  await api.backend.put("machines", machineOf("other", "shop-eu"));
  const put = (id: string, prefix = "shop-") =>
    confineToApp(api.backend, { ...grantOf("shop"), machine_prefix: prefix }).put(
      "machines",
      machineOf(id, "shop"),
    );
  await expect(put("shop-eu-1-a")).rejects.toMatchObject(DENIED);
  for (const id of ["shop-us-1", "shop-eu", "shop-europe-1"]) await put(id);
  expect(await put("shop-eu-2", "shop-eu-")).toMatchObject({ existed: true });
});

test("an app token can remove only a cordon that no admin has set", async () => {
  const confined = confineToApp(api.backend, grantOf("web"));
  const [id, machine] = ["web-1", machineOf("web-1", "web")];
  const [cordon, uncordon] = [true, false].map(
    (isCordoned) => ({ kind: "cordon", id, isCordoned }) as const,
  );
  await confined.put("machines", machine);
  await confined.act(cordon!);
  await confined.put("machines", { ...machine, state: "stopped" });
  expect(await confined.get("machines", id)).toMatchObject({
    checks: [],
    cordonedAtMs: expect.any(Number),
  });
  await confined.act(uncordon!);
  expect(await confined.get("machines", id)).not.toHaveProperty("cordonedAtMs");
  for (const backend of [confined, api.backend, confined]) await backend.act(cordon!);
  await expect(confined.act(uncordon!)).rejects.toMatchObject(DENIED);
  await api.backend.act(uncordon!);
  expect(await confined.get("machines", id)).not.toHaveProperty("cordonedAtMs");
});

test("an app token cannot replace a default access rule, but can keep or remove the operator's value", async () => {
  const isTaken = async ({ rules }: Claim) => rules?.includes("ip_allow") === true;
  const confined = confineToApp(api.backend, grantOf("inner"), { isTaken });
  const appWith = (network: string) => ({
    id: "inner",
    name: "",
    settings: api.backend.settings.toColumn({ ip_allow: [network] }),
  });
  await api.backend.put("apps", appWith("10.0.0.0/8"));
  await expect(confined.put("apps", appWith("0.0.0.0/0"))).rejects.toMatchObject(DENIED);
  await expect(
    confined.patchApp("inner", { set: { ip_allow: ["::/0"] }, unset: [] }),
  ).rejects.toMatchObject(DENIED);
  await confined.put("apps", appWith("10.0.0.0/8"));
  await confined.patchApp("inner", { set: { ip_deny: ["192.0.2.1"] }, unset: [] });
  await confined.put("apps", { id: "inner", name: "" });
  expect((await confined.get("apps", "inner"))?.settings).toBeNull();
});

function machineOf(id: string, appId: string) {
  return { id, appId, region: "", state: "started", services: [], checks: [] };
}

function grantOf(app: string): AppGrant {
  return { scope: "app", app, hostnames: [], networks: [], machine_prefix: "" };
}
