import { expect, test } from "vitest";
import { listsApp } from "./app-consent.ts";

test.each([
  ["k8s:host:shop.test", true],
  ["k8s", false],
  ["k8s-evil:x", false],
  ["evil:k8s:x", false],
])('for the app %s, listsApp with the entry "k8s:*" returns %s', (app, isListed) => {
  expect(listsApp(["k8s:*"], app)).toBe(isListed);
});
