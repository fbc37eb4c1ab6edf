import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { expect, test } from "vitest";
import type { OwnAddresses } from "#routing/types.ts";
import { configFile } from "../config/config.ts";
import { endsOf } from "../upstream/dial.ts";
import { OwnListeners } from "./own-listeners.ts";

test("isReachedBy detects a connection to the edge's own listener, however the address was written", async () => {
  const server = createServer((socket) => socket.resume()).listen(0, "0.0.0.0");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const own = new OwnListeners({ config: configWith({}), log: null, onChange: () => undefined });
  const reaches = async (host: string): Promise<boolean> => {
    const socket = connect({ host, port, autoSelectFamily: false, family: 4 });
    await once(socket, "connect");
    const isOurs = own.isReachedBy(endsOf(socket));
    socket.destroy();
    return isOurs;
  };
  const hosts = ["127.0.0.1", "127.1", "localhost", "0.0.0.0", "2130706433", "127.0.0.9"];
  const reached = async (): Promise<string[]> => {
    const found: string[] = [];
    for (const host of hosts) if (await reaches(host)) found.push(host);
    return found;
  };
  expect(await reached()).toEqual([]);
  own.bound({ name: "API", places: [{ host: "127.0.0.1", port }] });
  expect(await reached()).toEqual(hosts.slice(0, -1));
  own.bound({ name: "API", places: [{ host: "0.0.0.0", port }] });
  expect(await reached()).toEqual(hosts);
  server.close();
  await once(server, "close");
});

test("onChange is called once when a listener is bound to an address that differs from the config", () => {
  const reported: OwnAddresses[] = [];
  const config = configWith({ api: { addr: ["127.0.0.1:0", "[::1]:8081"] } });
  const own = new OwnListeners({ config, log: null, onChange: (places) => reported.push(places) });
  own.bound({ name: "metrics", places: [{}] });
  expect(reported).toEqual([]);
  own.bound({ name: "API", places: [{ port: 5 }, {}] });
  own.bound({ name: "API", places: [{ port: 5 }, {}] });
  const [places] = reported;
  expect(reported).toHaveLength(1);
  expect(places?.listeners.filter(({ name }) => name === "API")).toEqual([
    { name: "API", host: "127.0.0.1", port: 5 },
    { name: "API", host: "::1", port: 8081 },
  ]);
});

function configWith(sections: object) {
  return configFile.parse({
    db: { path: "patina.db" },
    gossip: { plaintext: true },
    replica: { node: "n", region: "r" },
    ...sections,
  });
}
