/** Tests when a host takes its services back from another host with the same name. */
import { expect, test } from "vitest";
import { ForeignEndpoints } from "./foreign-endpoints.ts";

test("a foreign endpoint is abandoned only when this host has peers, and none has that address", async () => {
  const views = [[], ["192.0.2.1:1", "192.0.2.3:1"], ["192.0.2.1:1", "192.0.2.2:1"]];
  const foreign = new ForeignEndpoints({
    node: "worker",
    ownEndpoint: "192.0.2.2:1",
    memberAddresses: () => views.shift() ?? expect.unreachable("the wait has not ended"),
    signal: new AbortController().signal,
  });
  foreign.note("own", ["worker", "other@192.0.2.1:1", "worker@192.0.2.2:1"]);
  foreign.note("foreign", ["worker@192.0.2.3:1"]);
  // This host's former address has passed to a live member, but the machine no longer uses it.
  foreign.note("moved", ["worker@192.0.2.1:1"]);
  foreign.note("moved", ["worker@192.0.2.2:1"]);
  await foreign.awaitAbandoned();
  expect(views).toEqual([]);
});
