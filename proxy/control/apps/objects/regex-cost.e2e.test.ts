/** Tests how the API and the sources treat a regular expression whose cost has no bound. */
import { expect, test } from "vitest";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { declare } from "../../sources/declaration.ts";
import { PublishingFixture } from "./publishing-fixture.ts";

const settings = { routes: [{ match: { path_regex: "a.{30}(bc)+d" } }] };
const WARNING = "settings.routes.0.match.0.path_regex: this expression can slow down long requests";

test("the API rejects an expensive expression unless the app has it already, and a source only warns", async () => {
  await using host = await PublishingFixture.start();
  const write = async () =>
    [
      await host.api.json("PUT", "/v1/apps/a", { settings }),
      await host.api.json("PATCH", "/v1/apps/a", { set: settings }),
    ].map((response) => JSON.stringify(response));
  await host.api.json("PUT", "/v1/apps/a", {});
  for (const text of await write()) expect(text).toContain("match.0.path_regex: too expensive");

  const declared = declare({ kind: "apps", id: "a", body: { settings } }, APP_SETTINGS);
  if (!declared.ok) throw new Error(declared.error.join());
  expect(declared.value.warnings.join()).toContain(WARNING);
  await host.base.backend.put("apps", declared.value.declaration.document as AppDocument);
  for (const text of await write()) expect(text).toContain(WARNING);
});
