import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { guardColumn } from "#model/rows/route-guards.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { list, show } from "./app-views.ts";
import { readApp, set } from "./apps.ts";

let api: ApiFixture;
beforeAll(async () => void (api = await ApiFixture.start()));
afterAll(() => api.stop());

test("changing an app's default service keeps its access rules", async () => {
  using _output = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  await set("shop", ["ip_allow=192.0.2.0/24"], { ...target(), create: true });
  await set("shop", ["default_service=web"], target());
  expect(await readApp("shop", target())).toMatchObject({
    default_service: "web",
    settings: { ip_allow: ["192.0.2.0/24"] },
  });
});

test("the default service of an app with an unreadable access rule is not changed", async () => {
  await api.json("POST", "/v1/transactions", [
    `INSERT INTO apps (id, node_id, settings) VALUES ('wiki', 'here', '{"ip_allow":["office"]}')`,
  ]);
  await expect(set("wiki", ["default_service=web"], target())).rejects.toThrow("(ip_allow)");
  expect(await readApp("wiki", target())).toMatchObject({ unreadable_settings: ["ip_allow"] });
});

test("the list and the details of apps show that a rule without a value closes an app", async () => {
  const column = guardColumn(["basic_auth"]);
  await api.json("POST", "/v1/transactions", [
    `INSERT INTO apps (id, node_id, settings) VALUES ('forum', 'here', '${column}')`,
  ]);
  using output = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  using remarks = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  await list(target());
  await show("forum", target());
  const printed = output.mock.calls.map(([text]) => String(text)).join("");
  expect(printed).toMatch(/^forum .* closed +basic_auth$/m);
  expect(printed).toMatch(/^basic_auth +\(no usable value\)$/m);
  expect(String(remarks.mock.calls[0]?.[0])).toContain("forum is closed");
});

function target() {
  return { apiAddr: `127.0.0.1:${api.port}` };
}
