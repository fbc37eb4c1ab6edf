import { once } from "node:events";
import { createServer, type AddressInfo, type Server } from "node:net";
import { expect, test } from "vitest";
import { Platform } from "#tests/support/enrollment-fixture.ts";
import { addressesOf } from "./host-config.ts";
import { withFreeApiPorts } from "./taken-ports.ts";

test("an API whose default port is in use moves to a free one, unless the operator has chosen it", async () => {
  await using app = await listenBelow(50_000);
  const taken = addressOf(app);
  const addresses = { ...addressesOf("127.0.0.1"), "api.addr": taken };
  const moved = await withFreeApiPorts(addresses, { hasGlobal: false });
  const address = moved.addresses["api.addr"];
  expect(address).not.toBe(taken);
  expect(moved.notes).toEqual([expect.stringContaining(`api.addr is ${address}`)]);
  const chosen = await withFreeApiPorts(addresses, {
    set: [`api.addr=${taken}`],
    hasGlobal: false,
  });
  expect(chosen).toEqual({ addresses, notes: [] });
});

test("init names the key of a port that is in use", async () => {
  await using app = await listenBelow(65_536);
  await using platform = new Platform();
  const flags = ["--addr", "127.0.0.1", "--region", "ams", `--set=proxy.http=${addressOf(app)}`];
  expect(await platform.succeed("first", "init", ...flags)).toContain(
    `${addressOf(app)} is in use. Stop the program that listens there, or change proxy.http.`,
  );
});

/** The kernel chooses the port, which must leave space for the spare ports above it. */
async function listenBelow(portMax: number): Promise<Server> {
  for (;;) {
    const server = createServer().listen(0, "127.0.0.1");
    await once(server, "listening");
    if ((server.address() as AddressInfo).port < portMax) return server;
    server.close();
  }
}

function addressOf(server: Server): string {
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}
