import { expect, test } from "vitest";
import { readAppRequests } from "../app-requests.ts";
import { type DefinedApp, listRequests } from "./request-list.ts";

function define(app: string, fields: Partial<DefinedApp> = {}): DefinedApp {
  return { app, set: {}, unset: [], hostnames: [], isPending: false, ...fields };
}

test("a pending definition overrides an approved one, and a value overrides its removal", () => {
  const old = define("shop", { set: { via: true, cache: true } });
  const next = define("shop", { set: { via: false }, unset: ["cache", "cors"], isPending: true });
  expect(listRequests([old, next, define("other")], "shop").apps).toEqual([
    { app: "shop", set: { via: false, cache: true }, unset: ["cors"], hostnames: [] },
  ]);
});

test("a host with too many or too large apps sends a valid list that starts with the pending ones", () => {
  const approved = Array.from({ length: 150 }, (_, at) => define(`app-${at}`));
  const all = [...approved, define("new", { isPending: true })];
  const large = define("large", { set: { routes: "x".repeat(200_000) }, isPending: true });
  expect(listRequests(all).is_partial).toBe(false);
  const requests = readAppRequests(listRequests([large, ...all]));
  expect([requests?.apps[0]?.app, requests?.is_partial]).toEqual(["new", true]);
});
