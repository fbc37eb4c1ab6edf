/** Tests that expensive settings are processed outside the API's thread, which is the test's own. */
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { BodyThreads } from "#replica/api/body/body-threads.ts";
import { StoreClient } from "#replica/store/thread/store-client.ts";
import { AppRegexes } from "#routing/rules/app-regexes.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { confineToApp } from "../tokens/app-backend.ts";
import { closeSettingsThreads, SETTINGS_PACER } from "./settings-runner.ts";

const PATCH = { set: { via: true }, unset: [] };
let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});
afterEach(() => void vi.restoreAllMocks());
afterAll(async () => {
  closeSettingsThreads();
  await api.stop();
});

test("the API writes, patches and prints long settings without parsing their rules on its thread", async () => {
  const read = vi.spyOn(APP_SETTINGS.readerOf("routes"), "read");
  const routes = Array.from({ length: 1_000 }, (_, at) => ({ match: [{ path: `/${at}` }] }));
  await api.json("PUT", "/v1/apps/long", { settings: { routes } });
  await api.json("PATCH", "/v1/apps/long", PATCH);
  for (const path of ["/v1/apps/long", "/v1/apps"])
    expect(JSON.stringify(await api.json("GET", path))).toContain(
      JSON.stringify({ via: true, routes }),
    );
  expect(read).not.toHaveBeenCalled();
});

test("short but expensive expressions are rejected without being compiled on the API's thread", async () => {
  const compile = vi.spyOn(AppRegexes.prototype, "compileNow");
  const charge = vi.spyOn(SETTINGS_PACER, "charge");
  const routes = Array.from({ length: 100 }, (_, at) => ({
    match: [{ path_regex: `x${at}y.*z.*(ab)+c` }],
  }));
  const response = await api.json("PUT", "/v1/apps/slow", { settings: { Routes: routes } });
  expect(JSON.stringify(response)).toContain("too expensive");
  const grant = { app: "slow", hostnames: [], networks: [], machine_prefix: "" };
  const confined = confineToApp(api.backend, { scope: "app", ...grant });
  const results = await Promise.allSettled([
    confined.put("apps", { id: "slow", name: "", settings: JSON.stringify({ routes }) }),
    confined.patchApp("slow", { set: { routes }, unset: [] }),
  ]);
  const denied = { reason: { code: "TOKEN_SCOPE" } };
  expect(results).toMatchObject([denied, denied]);
  expect(compile).not.toHaveBeenCalled();
  expect(charge).toHaveBeenCalledWith("slow", expect.any(Number));
});

test("a patch does not start compiling the app's stored slow expressions on the API's thread again", async () => {
  const compile = vi.spyOn(AppRegexes.prototype, "regexOf");
  const routes = Array.from({ length: 40 }, (_, at) => ({
    match: [{ path_regex: `^/${at}(?:[a-z]?){60}$` }],
  }));
  await api.json("PUT", "/v1/apps/patched", { settings: { routes } });
  expect(compile).toHaveBeenCalled();
  compile.mockClear();
  expect(await api.backend.patchApp("patched", PATCH)).toMatchObject({ existed: true });
  expect(compile).not.toHaveBeenCalled();
});

test("settings with a few ordinary expressions need no worker thread", async () => {
  const read = vi.spyOn(BodyThreads.prototype, "read");
  const routes = Array.from({ length: 10 }, (_, at) => ({
    match: { path_regex: `^/api/v${at}/users/([0-9]+)$` },
    rewrite_path: "/$1",
  }));
  await api.json("PUT", "/v1/apps/plain", { settings: { routes } });
  expect(await api.backend.patchApp("plain", PATCH)).toMatchObject({ existed: true });
  expect(read).not.toHaveBeenCalled();
});

test("a patch fails with STORE_BUSY if other writes keep changing the settings", async () => {
  vi.spyOn(StoreClient.prototype, "patchApp").mockResolvedValue({ commit: null, result: "stale" });
  await expect(api.backend.patchApp("busy", PATCH)).rejects.toMatchObject({ code: "STORE_BUSY" });
});
