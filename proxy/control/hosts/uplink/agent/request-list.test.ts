import { expect, test } from "vitest";
import { readAppRequests } from "../app-requests.ts";
import { type DefinedApp, listRequests, type SourceDefinitions } from "./request-list.ts";

function define(app: string, fields: Partial<DefinedApp> = {}): DefinedApp {
  return { app, set: {}, unset: [], hostnames: [], isPending: false, ...fields };
}

function source(...apps: DefinedApp[]): SourceDefinitions {
  return { apps, reserved: [] };
}

test("the names of other apps are reserved, unless a source is incomplete or missing, or they do not fit", () => {
  const files = source(define("shop"), define("blog", { hostnames: [{ id: "blog.test" }] }));
  const reservedOf = (...sources: SourceDefinitions[]) =>
    readAppRequests(listRequests(sources, "shop"))?.reserved;
  expect(reservedOf(files)).toEqual([{ app: "blog", settings: [], hostnames: ["blog.test"] }]);
  expect(reservedOf(files, { apps: [], reserved: null })).toBeNull();
  expect(readAppRequests(listRequests([]))).toMatchObject({ reserved: null, gap: "source" });
  const hostnames = Array.from({ length: 20_000 }, (_, at) => ({ id: `n${at}.test` }));
  expect(reservedOf(files, source(define("many", { hostnames })))).toBeNull();
});

test("a pending definition overrides an approved one, and a value overrides its removal", () => {
  const old = define("shop", { set: { via: true, cache: true } });
  const next = define("shop", { set: { via: false }, unset: ["cache", "cors"], isPending: true });
  expect(listRequests([source(old, next, define("other"))], "shop").apps).toEqual([
    { app: "shop", set: { via: false, cache: true }, unset: ["cors"], previous: {}, hostnames: [] },
  ]);
});

test("a host with too many or too large apps sends a valid list that starts with the pending ones", () => {
  const approved = Array.from({ length: 150 }, (_, at) => define(`app-${at}`));
  const all = [...approved, define("new", { isPending: true })];
  const large = define("large", { set: { routes: "x".repeat(200_000) }, isPending: true });
  expect(listRequests([source(...all)])).toMatchObject({
    is_partial: false,
    reserved: null,
    gap: "size",
  });
  const requests = readAppRequests(listRequests([source(large, ...all)]));
  expect([requests?.apps[0]?.app, requests?.is_partial]).toEqual(["new", true]);
});
