/** Tests that a real edge never forwards to a listener whose address is only known once it is bound. */
import { expect, test } from "vitest";
import type { PatinaProcess } from "./process-fixture.ts";
import { send, until } from "./request-fixture.ts";
import { startStandalone } from "./standalone-fixture.ts";

test("an edge excludes a machine at the ephemeral port of its own DNS server", async () => {
  await using patina = await startStandalone(
    { PATINA__DNS__ADDR: "127.0.0.1:0", PATINA__LOG__LEVEL: "info" },
    (_, response) => response.end(),
  );
  const { address } = await firstEvent(patina.edge, "dns-listening");
  const services = [{ name: "web", address }];
  const body = JSON.stringify({ app: "shop", region: "local", state: "started", services });
  expect((await send(patina.api, "/v1/machines/shop-1", { method: "PUT", body })).status).toBe(200);
  await until("the machine is excluded", async () => (await patina.ask("/")).status === 503);
  expect(await firstEvent(patina.edge, "machine-is-edge")).toMatchObject({
    service: `shop-1/web@${String(address)}`,
  });
});

async function firstEvent(
  { output }: PatinaProcess,
  name: string,
): Promise<Record<string, unknown>> {
  const find = () =>
    output.stderr
      .split("\n")
      .slice(0, -1)
      .find((line) => line.includes(`"event":"${name}"`));
  await until(`${name} is logged`, () => find() !== undefined);
  return JSON.parse(find() ?? "") as Record<string, unknown>;
}
