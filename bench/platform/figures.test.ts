import { expect, test } from "vitest";
import { addTargets, figureName, TARGET_RATE, TARGETS, type ProxyName } from "./figures.ts";

const latencyOf = (proxy: ProxyName): string => figureName(proxy, TARGET_RATE, "p99");

test("addTargets compares Patina with the best rival", () => {
  const sample = { [latencyOf("patina")]: 12, [latencyOf("haproxy")]: 3, [latencyOf("nginx")]: 6 };
  addTargets(sample);
  expect(sample[TARGETS.latency.name]).toBe(4);
});

test.for(["control", "patina-put"] as const)("addTargets does not treat %s as a rival", (proxy) => {
  const sample = { [latencyOf("patina")]: 12, [latencyOf(proxy)]: 12 };
  addTargets(sample);
  expect(sample[TARGETS.latency.name]).toBeUndefined();
});
