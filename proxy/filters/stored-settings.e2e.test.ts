/** Tests that the text which an app puts into its settings never changes how they are stored or found. */
import { afterEach, expect, test } from "vitest";
import { longRowOf } from "#model/settings/long-settings.ts";
import { isProtected } from "#model/settings/protected-settings.ts";
import { readDocument } from "../control/apps/objects/documents/documents.ts";
import { splitSettings } from "#replica/store/write/long-settings-rows.ts";
import { groupOfColumn } from "#routing/directory/directory-settings.ts";
import { hostnameRow, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";
import { APP_SETTINGS } from "./settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const FORGED = { request_headers: { stored_in: "settings/b/mine" } };
const LONG = { error_pages: { default: "x".repeat(9_000) } };

test("a header rule named stored_in, as version 0.1 stored it, does not replace an app's settings", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", (_request, response) => response.end());
  edge.apply([
    settingsRow({ via: true }, "settings/b/mine"),
    settingsRow({ ...FORGED, ip_allow: [] }),
  ]);
  expect(answererOf(await edge.ask())).toBe("IP_DENIED");
});

test.each([
  FORGED,
  {
    routes: [
      { match: [{ query: { 'x"stored_in': "settings/b/mine" } }], respond: { status: 404 } },
    ],
  },
])("the settings %j are not mistaken for a reference to long settings", (settings) => {
  const column = APP_SETTINGS.toColumn(settings) ?? "";
  expect([longRowOf(column), APP_SETTINGS.decodeColumn(column).stored]).toEqual(["", settings]);
});

test("longRowOf finds the real row of long settings that contain a forged reference", () => {
  const { own, longId } = splitSettings("a", APP_SETTINGS.toColumn({ ...FORGED, ...LONG }), "");
  expect(longRowOf(own ?? "")).toBe(longId);
  expect(JSON.parse(own ?? "")).toEqual({ stored_in: longId, ...FORGED });
});

test("a row of long settings that lacks a newer rule of the app is not used", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", (_request, response) => response.end());
  const { own, longId } = splitSettings("a", APP_SETTINGS.toColumn({ ...LONG, ip_allow: [] }), "");
  edge.apply([settingsRow(LONG, longId), rowOf("apps", ["a"], { id: "a", settings: own })]);
  expect(answererOf(await edge.ask())).toBe("IP_DENIED");
});

test("a request that was admitted before its hostname moved does not reach the protected app", async () => {
  const edge = await TestEdge.start(stack);
  const { promise: arrived, resolve: arrive } = Promise.withResolvers<() => void>();
  const port = await edge.machine("private", (_request, response) => response.end(), { app: "b" });
  await edge.machine("m", (request) => arrive(() => request.socket.destroy()));
  const column = APP_SETTINGS.toColumn({ ip_allow: [] });
  edge.apply([
    rowOf("apps", ["b"], { id: "b", settings: column }),
    ...machineRows("private", { app: "b", port }),
  ]);
  const asking = edge.ask();
  const abort = await arrived;
  edge.apply([{ ...hostnameRow(), row: { hostname: "a.test", app_id: "b" } }]);
  // The edge retries the request, and routes it by the hostname again.
  abort();
  expect(answererOf(await asking)).toBe("IP_DENIED");
});

test("header rules cannot forge a marker or a DNS group", () => {
  const column = APP_SETTINGS.toColumn({
    request_headers: { dns_group: "g", x: "needs:ip_allow" },
  });
  expect([isProtected(column), groupOfColumn(column ?? "")]).toEqual([false, ""]);
});

test("neither a setting nor a machine can use a marker as a region", () => {
  expect(APP_SETTINGS.read({ required_regions: ["Needs:ip_allow"] }).problems).toHaveLength(1);
  const machine = { app: "a", state: "started", region: " NEEDS:ip_allow" };
  expect(readDocument("machines", "m", machine)).toEqual({
    ok: false,
    error: [expect.stringMatching(/^region: /)],
  });
});
