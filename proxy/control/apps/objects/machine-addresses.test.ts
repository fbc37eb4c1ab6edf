import { once } from "node:events";
import { type AddressInfo, createServer, Socket } from "node:net";
import { expect, test, vi } from "vitest";
import { success } from "#base/result.ts";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { LocalServices, recordOf } from "./local-services.ts";
import { MachineAddresses } from "./machine-addresses.ts";
import { OriginRecords } from "./origin-records.ts";

test("a restart keeps the record of a service that another writer has changed, and does not trust the change", async () => {
  const published = { name: "web", address: "127.0.0.1:3000" };
  const services = [{ ...published, address: "127.0.0.1:3999", via: "worker" }];
  const stored = { id: "m", appId: "shop", nodeId: "worker", services };
  const local = [recordOf(stored, published)];
  const origin = { kind: "machines", id: "m", claim: null, names: [], local } as const;
  const origins = new OriginRecords({ saveOrigin: async () => undefined }, [origin]);
  const config = { relay: { mode: "on" }, replica: { node: "worker" } };
  const targets = { endpoint: { host: "192.0.2.1", port: 8787 }, isLocal: () => true };
  const addresses = new MachineAddresses({
    backend: { get: async () => stored },
    origins,
    nodeId: "worker",
    local: new LocalServices(config as never, targets as never),
  } as never);
  await addresses.markAgain("m", { adopts: false });
  expect(origins.get("machines", "m")?.local).toEqual(local);
});

test("following names reads only origins that have one, and probes each address once", async () => {
  await using server = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  using connect = vi.spyOn(Socket.prototype, "connect");
  const origins = new OriginRecords({ saveOrigin: async () => undefined }, []);
  const addresses = new MachineAddresses({
    origins,
    resolver: { refresh: async () => success(["127.0.0.1", "::1"]) },
    log: new ConditionsFixture().log,
  } as never);
  const names = [{ service: "web", host: "localhost", ip: "127.0.0.1", port }];
  for (const id of ["a", "b", "c"])
    await origins.save({ kind: "machines", id, claim: null, names });
  const unnamed = { kind: "machines", id: "d", claim: null, names: [], local: ["x"] } as const;
  const get = vi.fn(Reflect.get);
  await origins.save(new Proxy<typeof unnamed>(unnamed, { get }));
  get.mockClear();
  await addresses.followNames();
  expect([connect.mock.calls.length, get.mock.calls.length]).toEqual([1, 0]);
  for (const id of ["a", "b", "c"]) await origins.forget("machines", id);
  await addresses.followNames();
  expect(connect).toHaveBeenCalledOnce();
});
