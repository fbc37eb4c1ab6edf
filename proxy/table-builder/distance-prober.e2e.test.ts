import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowsEvent } from "#routing/rows-fixture.ts";
import { DistanceProber } from "./distance-prober.ts";

test("the prober measures a machine that receives no requests, and includes the emulated delay", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const table = new RoutingTable({ standpoint: { region: "ams" }, ownNodeId: "edge" });
  const rows = ["edge", "worker"].flatMap((node) => machineRows(node, { node, port }));
  table.apply(rowsEvent([hostnameRow(), ...rows]));
  const { survey } = table;
  const prober = new DistanceProber({
    survey,
    whenFree: (change) => change(),
    emulatedRttMs: () => 50,
  });
  onTestFinished(() => {
    prober.stop();
    server.close();
  });
  const farthest = () => {
    survey.appUsed({ appId: "a" }, performance.now());
    return table.reader.candidates("a.test", 0).at(-1)?.candidate;
  };
  await expect
    .poll(farthest, { timeout: 20_000 })
    .toMatchObject({ machineId: "edge", isMeasured: true });
});
