import { expect, test } from "vitest";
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
