/** Tests which results of a deploy's probe mean that a service without a check is ready. */
import { expect, test } from "vitest";
import { PORT_CHECK } from "#replica/store/write/check-definition.ts";
import { type CheckProbe, probeOf, statusFailure } from "./check-probe.ts";
import { probeResponse } from "./probe-response.ts";

const PROBE = probeOf({ definition: PORT_CHECK, address: "192.0.2.1:80", protocol: "http" });

test.each([
  [404, true],
  [500, false],
  [501, true],
  [502, false],
  [503, false],
  [505, true],
  [599, false],
])("a service that responds with %i is ready: %s", async (status, isReady) => {
  const failure = await probe({ OPTIONS: statusFailure(status), HEAD: null });
  expect(failure).toBe(isReady ? null : `status ${status}`);
});

test.each([null, "status 500", "closed"])(
  "if a service closes the connection after OPTIONS, the result of HEAD decides: %s",
  async (result) => {
    expect(await probe({ OPTIONS: "closed", HEAD: result })).toBe(result);
  },
);

function probe(resultByMethod: Record<string, string | null>): Promise<string | null> {
  return probeResponse(PROBE as CheckProbe, new AbortController().signal, ({ definition }) =>
    Promise.resolve(resultByMethod[definition.method] as string | null),
  );
}
