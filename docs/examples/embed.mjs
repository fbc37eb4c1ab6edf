// Starts an edge and a worker host's replica, publishes a machine, and sends it a request.
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout } from "node:timers/promises";
import { createEdge, createReplica } from "patina";

const machine = createServer((_, res) => res.end("hello")).listen(0, "127.0.0.1");
await once(machine, "listening");

// Any local user can join a plaintext cluster, so use `gossip.tls` on a shared computer.
const gossip = { plaintext: true };
const edge = await createEdge({ config: { gossip } });
const worker = await createReplica({ config: { gossip: { ...gossip, bootstrap: [edge.gossip] } } });

await publish("hostnames/127.0.0.1", { app: "hello", service: "web" });
await publish("machines/hello-1", {
  app: "hello",
  region: "fra",
  state: "started",
  services: [{ name: "web", address: `127.0.0.1:${machine.address().port}` }],
});

// Replication is asynchronous, so retry until the edge has the route.
let response = await fetch(edge.http);
while (response.status !== 200) {
  await setTimeout(20);
  response = await fetch(edge.http);
}
console.log(await response.text());

await Promise.all([worker.close(), edge.close()]);
machine.close();

async function publish(path, document) {
  const result = await fetch(`${worker.api}/v1/${path}`, {
    method: "PUT",
    headers: { authorization: `Bearer ${worker.token}`, "content-type": "application/json" },
    body: JSON.stringify(document),
  });
  if (!result.ok) throw new Error(await result.text());
}
