/** Tests how long the condition of a machine with a reused address lasts, with a real store. */
import { expect, test } from "vitest";
import { clearCondition } from "#model/conditions/conditions.ts";
import { PublishingFixture } from "./publishing-fixture.ts";

test("the condition of a reused address outlasts a restart and a day, and ends when SQL uncordons the machine", async () => {
  await using host = await PublishingFixture.start();
  const services = [{ name: "web", address: "192.0.2.1:80" }];
  await host.api.json("PUT", "/v1/machines/m", { app: "shop", state: "started", services });
  await host.publisher.backend.act({ kind: "cordon", id: "m", isCordoned: true });
  await host.publisher.cordons.reportReusedAddress("m", "taken");
  // A process loses its conditions when it exits.
  clearCondition(host.conditions.log, "machine-address-reused");
  await host.restart();
  await host.publisher.cordons.review();
  host.conditions.nowMs += 86_400_000;
  expect(host.conditions.messages()).toEqual(["taken"]);
  await host.merge("DELETE FROM checks");
  await host.publisher.cordons.review();
  expect(host.conditions.messages()).toEqual([]);
});
