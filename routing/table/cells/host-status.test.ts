import { expect, test } from "vitest";
import { HostStatus } from "./host-status.ts";

test("the statuses of past hosts are bounded, and do not displace that of a live host", () => {
  const parts = [{}, { nodes: { ofActor: () => 0 } }, {}];
  const status = new HostStatus(...(parts as unknown as ConstructorParameters<typeof HostStatus>));
  status.setDown("live", false);
  for (let at = 0; at < 11_000; at += 1) status.setDown(`past-${at}`, true);
  expect([status.size, status.isUp("live")]).toEqual([10_000, true]);
});
