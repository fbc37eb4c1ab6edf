/** Tests what an edge logs about the connections that outlast its drain. */
import { once } from "node:events";
import { connect } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";

/** With this many connections, it is practically certain that each thread has one. */
const DOWNLOADS = 40;

test("the event stopped counts the aborted connections of all data-plane threads", async () => {
  const config = { proxy: { threads: 2, drain_wait_ms: 0, drain_timeout_ms: 500 } };
  const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  onTestFinished(() => cluster.close());
  await cluster.start("edge");
  const edge = cluster.host("edge");
  await edge.publish("slow.test", await cluster.startMachine("one"));
  await edge.routes("slow.test", "one");
  const downloads: Promise<unknown>[] = [];
  while (downloads.length < DOWNLOADS) {
    const socket = connect(edge.httpPort, edge.ip);
    // The edge can end an aborted connection with a reset.
    socket.on("error", () => socket.destroy());
    downloads.push(new Promise((resolve) => socket.on("close", resolve)));
    socket.write("GET /slow HTTP/1.1\r\nHost: slow.test\r\n\r\n");
    expect(String(await once(socket, "data"))).toMatch(/^HTTP\/1.1 200 /);
  }

  edge.signal("SIGTERM");
  expect(await edge.logged("stopped")).toMatchObject({ connectionsCut: DOWNLOADS });
  await Promise.all(downloads);
});
