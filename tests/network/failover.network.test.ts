/**
 * Tests that requests fail over to a healthy host, gateway or region when packets are silently
 * dropped.
 */
import { describe, expect, test } from "vitest";
import {
  FailoverLab,
  IMPATIENT_SCENARIOS,
  IN_FLIGHT_SCENARIOS,
  STEADY_SCENARIOS,
} from "./failover-scenarios.ts";
import { countFailures } from "./lab/traffic.ts";

/** CI runs one scenario for each kind of path and each kind of fault. */
const CI_SCENARIOS = new Set([
  "HTTP/1.1 host drops TCP but not gossip",
  "gateway receives but cannot send",
  "region drops all packets",
]);

describe("under steady traffic, no GET fails and no acknowledged write is lost", () => {
  for (const scenario of STEADY_SCENARIOS) {
    test(scenario.name, { tags: CI_SCENARIOS.has(scenario.name) ? ["ci"] : [] }, async () => {
      await using failover = await FailoverLab.start(scenario);
      const writers = failover.lab.startWriters();
      const { results } = await failover.runWithSteadyClients();
      expect.soft(countFailures(results)).toEqual({});
      await failover.lab.network.heal();
      expect(await failover.lab.findLostWrites(writers)).toEqual([]);
    });
  }
});

describe("when clients give up early, later requests still move to the healthy path", () => {
  for (const scenario of IMPATIENT_SCENARIOS) {
    test(scenario.name, async () => {
      await using failover = await FailoverLab.start(scenario);
      const { hasRecovered } = await failover.runWithImpatientClients();
      expect(hasRecovered).toBe(true);
      expect(await failover.lab.network.droppedPackets()).toBeGreaterThan(0);
    });
  }
});

describe("every GET in flight is retried on the healthy path", () => {
  for (const scenario of IN_FLIGHT_SCENARIOS) {
    test(scenario.name, async () => {
      await using failover = await FailoverLab.start(scenario);
      const { results } = await failover.runWithRequestsInFlight();
      expect(countFailures(results)).toEqual({});
    });
  }
});

describe("a POST in flight gets an error from the edge and is not sent twice", () => {
  for (const scenario of IMPATIENT_SCENARIOS) {
    test(scenario.name, async () => {
      await using failover = await FailoverLab.start(scenario);
      const { results } = await failover.runWithRequestsInFlight("POST");
      const received = failover.lab.workers.flatMap((host) => host.receivedRequests);
      expect(received).toHaveLength(new Set(received).size);
      for (const { failure } of results) expect(failure).toMatch(/^50[234] /);
    });
  }
});
