/** Tests real replicas on loopback that start while their bootstrap name is still being resolved. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { decode, encode } from "dns-packet";
import { afterEach, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { removeHosts, startHost, type Host } from "./replica-fixture.ts";

afterEach(removeHosts);

test("two empty hosts do not found a cluster while one of them waits for DNS", async () => {
  const server = await startDns(new Promise(() => undefined));
  let second: Host | undefined;
  const first = await startHost("first", {
    bootstrap: [`seed.test:1@${server}`],
    beforeJoin: async ({ gossipAddress }) => {
      second = await startHost("second", { bootstrap: [gossipAddress] });
    },
  });
  const states = [first, second!].map(({ replica }) => replica.completeness.state);
  expect(states).toEqual(["incomplete", "incomplete"]);
  expect([...first.events, ...second!.events]).not.toContain("synced");
});

test("a host accepts peers while it waits for DNS, and then joins through the late response", async () => {
  const seed = await startHost("seed", {});
  await seed.write("data");
  const joined = Promise.withResolvers<void>();
  const server = await startDns(joined.promise);
  let second: Host | undefined;
  const first = await startHost("first", {
    bootstrap: [`seed.test:${splitHostPort(seed.gossip).port}@${server}`],
    beforeJoin: async ({ gossipAddress }) => {
      second = await startHost("second", { bootstrap: [gossipAddress] });
      joined.resolve(second.waitFor("member-up"));
    },
  });
  for (const host of [first, second!]) {
    await host.waitFor("synced");
    expect(await host.rowIds()).toEqual(["data"]);
  }
});

/** Starts a DNS server that responds with 127.0.0.1 once `release` has resolved. Returns its address. */
async function startDns(release: Promise<void>): Promise<string> {
  const socket = createSocket("udp4", (query, { port, address }) => {
    const { id, questions = [] } = decode(query);
    const answers = questions.map(({ name }) => ({ name, type: "A" as const, data: "127.0.0.1" }));
    const response = encode({ id, type: "response", questions, answers });
    void release.then(() => socket.send(response, port, address));
  });
  await once(socket.bind(0, "127.0.0.1"), "listening");
  onTestFinished(() => void socket.close());
  return `127.0.0.1:${socket.address().port}`;
}
