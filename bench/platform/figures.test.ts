import { expect, test } from "vitest";
import { addTargets, figureName, LOADS, PUT_LATENCY, TARGETS, type ProxyName } from "./figures.ts";

const cpuOf = (proxy: ProxyName): string => figureName(proxy, "heavy", "CPU");

test("addTargets compares Patina with the best rival", () => {
  const sample = { [cpuOf("patina")]: 12, [cpuOf("haproxy")]: 3, [cpuOf("nginx")]: 6 };
  addTargets(sample);
  expect(sample[TARGETS.cpu.name]).toBe(4);
});

test.for(["control", "patina-put"] as const)("addTargets does not treat %s as a rival", (proxy) => {
  const sample = { [cpuOf("patina")]: 12, [cpuOf(proxy)]: 12 };
  addTargets(sample);
  expect(sample[TARGETS.cpu.name]).toBeUndefined();
});

test("addTargets takes the latency ratio from the recommended load", () => {
  const sample = {
    [figureName("patina-put", "recommended", "p99")]: 9,
    [figureName("haproxy", "recommended", "p99")]: 3,
    [figureName("patina-put", "heavy", "p99")]: 100,
    [figureName("haproxy", "heavy", "p99")]: 5,
  };
  addTargets(sample);
  expect(sample[PUT_LATENCY.name]).toBe(3);
});

test("the recommended load leaves room for the changes within half a core", () => {
  expect(LOADS.recommended.requestsPerSecond).toBe(1_200);
});
