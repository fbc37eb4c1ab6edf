import { expect, test, vi } from "vitest";
import type { AttemptFacts } from "#routing/pick/attempt-facts.ts";
import type { Router, Upstream } from "../../upstream/types.ts";
import { RequestRecord } from "../request/request-record.ts";
import { AttemptEvidence } from "./attempt-evidence.ts";

test.each([
  { time: "head, if that arrives with body bytes", hasBodyBytes: true, expectedMs: 10 },
  { time: "first body bytes, if its head arrives earlier", hasBodyBytes: false, expectedMs: 900 },
])("a stream's latency ends with its $time", ({ hasBodyBytes, expectedMs }) => {
  const latenciesMs: number[] = [];
  const recordBody = ({ latencyMs }: AttemptFacts): void => {
    if (latencyMs >= 0) latenciesMs.push(latencyMs);
  };
  const router = {
    recordBody,
    recordOpen: (_: Upstream, facts: AttemptFacts) => recordBody(facts),
  };
  const record = new RequestRecord({} as RequestRecord["policy"]);
  const clock = vi.spyOn(record, "elapsedMs").mockReturnValue(5);
  const evidence = new AttemptEvidence(router as Router, record, { isComplete: true });
  evidence.sent();
  Object.assign(record, { status: 200, firstByteMs: 15 });
  evidence.open(hasBodyBytes);
  for (const atMs of [905, 2_000]) {
    clock.mockReturnValue(atMs);
    evidence.receivedBody();
  }
  expect(latenciesMs).toEqual([expectedMs]);
});
