/** Tests the checks on an app token's writes to its app's row, against a real store. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { ApiFixture } from "../../../replica/api/api-fixture.ts";
import { confineToApp } from "./app-backend.ts";
import type { AppGrant } from "./token-documents.ts";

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

function grantOf(app: string): AppGrant {
  return { scope: "app", app, hostnames: [], networks: [], machine_prefix: "" };
}
