/** Tests the relay with a real Docker engine. The edge has its own network namespace, without a route to any bridge. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { needs } from "../../support/peer-tests.ts";
import { LIMIT_MS, until } from "../../support/request-fixture.ts";
import { DockerHost, PATINA_COMMAND, runCommand, WHOAMI } from "./docker-host-fixture.ts";

const ON_EDGE = `ip netns exec edge ${PATINA_COMMAND} --config edge/patina.toml`;
const ON_WORKER = `${PATINA_COMMAND} --config worker/patina.toml`;
const JOIN = `$(${ON_EDGE} join-token create --role worker 2>/dev/null | grep -o 'join patina1_.*') --addr 192.0.2.2 --set sources.docker.socket=/run/docker.sock`;

describe(
  "with a relay",
  { ...needs("docker", "curl", "network-tools"), timeout: 3 * LIMIT_MS },
  () => {
    let host: DockerHost;

    beforeAll(async () => {
      host = await DockerHost.open();
      await host.run(`
      ip netns add edge && ip link add uplink type veth peer name eth0 netns edge
      ip addr add 192.0.2.2/24 dev uplink && ip link set uplink up
      ip -n edge addr add 192.0.2.1/24 dev eth0 && ip -n edge link set eth0 up && ip -n edge link set lo up
      docker network create -o com.docker.network.bridge.name=br-shop --subnet 172.19.0.0/16 shop
      mkdir edge worker inner
      ${ON_EDGE} init --name edge --addr 192.0.2.1`);
      await host.start(`exec ${ON_EDGE} run`).waitForOutput("edge-ready");
    }, 3 * LIMIT_MS);
    afterAll(() => host[Symbol.asyncDispose]());

    const isServed = async (app: string) => {
      const curl = `ip netns exec edge curl -s -m 5 -H 'Host: ${app}.test' 127.0.0.1:8080 || true`;
      return (await host.run(curl)).includes(`Name: ${app}`);
    };

    test("a container on a named bridge is served, and no other app's token can publish it", async () => {
      await host.run(
        `${ON_WORKER} ${JOIN} --name worker --set gossip.addr=192.0.2.2:8788 --set api.authz.bearer-token=${"a".repeat(32)}`,
      );
      const agent = host.start(`exec ${ON_WORKER} agent`);
      await agent.waitForOutput("edge-ready");
      await host.run(runCommand("a", "--network shop --ip 172.19.0.10"));
      await until("the container is served", () => isServed("a"));
      await host.run(`${ON_WORKER} tokens create ci --app b --network 172.16.0.0/12 > token`);
      const publish = (address: string) => {
        const machine = { app: "b", state: "started", services: [{ name: "web", address }] };
        return host.run(
          `curl -s -X PUT -H "Authorization: Bearer $(cat token)" -H 'Content-Type: application/json' -d '${JSON.stringify(machine)}' 127.0.0.1:8081/v1/machines/b-1`,
        );
      };
      expect(await publish("172.19.0.10:80")).toContain("a container of another app");
      // No container runs on the default bridge, so its address is missing from the list of interfaces.
      for (const address of ["172.19.0.1:22", "172.17.0.1:22"])
        expect(await publish(address)).toContain("--loopback-port");
      await host.run(`docker run -d --name db --network shop --ip 172.19.0.12 ${WHOAMI}`);
      expect(await publish("172.19.0.11:80")).toContain("the machine is detached");
      const becomes = (state: string) =>
        until(`the machine is ${state}`, async () =>
          (
            await host.run(
              'curl -s -H "Authorization: Bearer $(cat token)" 127.0.0.1:8081/v1/machines/b-1',
            )
          ).includes(`"state":"${state}"`),
        );
      await host.run(
        `docker run -d --name own -l patina.owner=b --network shop --ip 172.19.0.11 ${WHOAMI}`,
      );
      await becomes("started");
      expect(await publish("172.19.0.12:80")).toContain("a container of another app");
      await host.run("docker rm -f own");
      await becomes("detached");
      await host.run("docker rm -f app-a db; kill $(cat worker/patina-data/state/supervisor.pid)");
      await agent.code;
    });

    test("Patina in a container serves a published port over a shared network, and reports the lack of one", async () => {
      const volumes = [
        ...(await host.buildPatinaImage()),
        "$PWD/inner:/etc/patina",
        "/run/docker.sock:/run/docker.sock",
      ];
      const inContainer = `docker run --rm --network shop ${volumes.map((one) => `-v ${one}`).join(" ")}`;
      await host.run(
        `${inContainer} patina ${JOIN} --name inner --set sources.host_address=192.0.2.2`,
      );
      const agent = host.start(
        `exec ${inContainer} -p 8787:8787/tcp -p 8787:8787/udp patina agent`,
      );
      await agent.waitForOutput("edge-ready");
      await host.run(
        `${runCommand("d", "--network shop -p 8001:80")}; ${runCommand("e", "-p 8002:80")}`,
      );
      await until("the container is served", () => isServed("d"));
      await agent.waitForOutput("run Patina with network_mode: host");
      await host.run("docker network connect shop app-e");
      await until("the second container is served", () => isServed("e"));
    });
  },
);
