import { expect, test } from "vitest";
import { listsApp } from "./app-consent.ts";

test.each([
  ["k8s:*", "k8s:host:shop.test", true],
  ["k8s:host:*", "k8s:host:shop.test", true],
  ["k8s:host:*", "k8s:service:a.web.80", false],
  ["k8s:*", "k8s", false],
  ["k8s:*", "k8s-evil:x", false],
  ["k8s:*", "evil:k8s:x", false],
  ["k8s*", "k8s-evil", false],
])("listsApp with the entry %s and the app %s returns %s", (entry, app, isListed) => {
  expect(listsApp([entry], app)).toBe(isListed);
});
