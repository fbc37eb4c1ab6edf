/** Tests the Consul client over TLS, and the source against a real agent on loopback. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { consulSection } from "#replica/config.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { needs } from "#tests/support/peer-tests.ts";
import { until } from "#tests/support/request-fixture.ts";
import { TestCertificates } from "../../../testing/test-certificates.ts";
import { UnitSet } from "../unit-set.ts";
import { createConsulReader, type ConsulReader } from "./consul-agent.ts";
import { ConsulSource } from "./consul-source.ts";

let certificates: TestCertificates;
let server: { cert: string; key: string };
let caFile: string;

beforeAll(async () => {
  certificates = await TestCertificates.create();
  const { certificatePem, keyPem } = await certificates.issue([], 1, ["127.0.0.1"]);
  server = { cert: certificatePem, key: keyPem };
  caFile = save("ca.pem", certificates.authority);
});
afterAll(() => certificates.remove());

test("a poll parses only changed responses, and validates only changed services", async () => {
  const services = Array.from({ length: 100 }, (_, at) => ({
    ID: `s${at}`,
    Service: `s${at}`,
    Tags: ["patina"],
    Port: 80,
  }));
  const node = { node: { CheckID: "node", Status: "passing", ServiceID: "" } };
  await using agent = createServer(server, ({ url }, response) => {
    const all = Object.fromEntries(services.map((one) => [one.ID, one]));
    response.end(JSON.stringify(url?.endsWith("services") ? all : node));
  });
  await once(agent.listen(0, "127.0.0.1"), "listening");
  const read = readerOf((agent.address() as AddressInfo).port, { ca_file: caFile });
  const host = { node: "n", region: "", address: "10.0.0.5" };
  const source = new ConsulSource({ read, tag: "patina", host, published: [] });
  expect((await source.poll())?.changed.size).toBe(100);
  using parses = vi.spyOn(JSON, "parse");
  using validations = vi.spyOn(UnitSet.prototype, "set");
  expect(await source.poll()).toBeNull();
  expect(parses.mock.calls.filter(([text]) => /Tags|CheckID/.test(text))).toEqual([]);
  services[7]!.Port = 81;
  expect([...(await source.poll())!.changed.keys()]).toEqual(["s7"]);
  expect(validations).toHaveBeenCalledOnce();
});

test("a client certificate is needed only if the agent requires one, and the agent is always verified", async () => {
  const { certificatePem, keyPem } = await certificates.issueClient();
  const client = { cert_file: save("c.pem", certificatePem), key_file: save("c.key", keyPem) };
  const outcomes: unknown[] = [];
  for (const requestCert of [false, true]) {
    const options = { ...server, ca: certificates.authority, requestCert };
    await using agent = createServer(options, (_request, response) => response.end('"ok"'));
    await once(agent.listen(0, "127.0.0.1"), "listening");
    for (const tls of [{}, { ca_file: caFile }, { ca_file: caFile, ...client }]) {
      const read = readerOf((agent.address() as AddressInfo).port, tls);
      const value = read("/", String).then((response) => response.value);
      outcomes.push(await value.catch(() => "failed"));
    }
  }
  expect(outcomes).toEqual(["failed", "ok", "ok", "failed", "failed", "ok"]);
});

test.each([
  [{ cert_file: "a" }, "key_file"],
  [{ key_file: "a" }, "cert_file"],
])("the TLS config %j is rejected because it lacks %s", (tls, missing) => {
  const { error } = consulSection.safeParse({ client: { tls } });
  expect(error?.issues).toMatchObject([{ path: ["client", "tls", missing] }]);
});

test(
  "over TLS, a token without node:read still sees node maintenance",
  needs("consul"),
  async () => {
    await using consul = await startConsul();
    const Rules = 'service_prefix "" { policy = "read" }';
    await consul.put("acl/policy", { Name: "services", Rules });
    const { SecretID } = JSON.parse(
      await consul.put("acl/token", { Policies: [{ Name: "services" }] }),
    ) as { SecretID: string };
    await consul.put("agent/service/register", { ID: "a/1", Name: "a", Port: 1, Tags: ["patina"] });
    const read = readerOf(consul.https, { ca_file: caFile }, SecretID);
    const host = { node: "n", region: "", address: "127.0.0.1" };
    const source = new ConsulSource({ read, tag: "patina", host, published: [] });
    const statuses: unknown[] = [];
    for (const isDown of [false, true, false]) {
      await consul.put(`agent/maintenance?enable=${isDown}`);
      expect((await read("/v1/agent/checks", (json) => json)).value).toEqual({});
      const update = await source.poll();
      expect(update?.problems).toEqual([]);
      const machine = update?.changed.get("a/1")?.[0]?.document as MachineDocument;
      statuses.push(machine.checks[0]?.status);
    }
    expect(statuses).toEqual(["passing", "critical", "passing"]);
  },
);

test(
  "an agent whose ACLs hide the services causes a problem that names consul.token",
  needs("consul"),
  async () => {
    await using consul = await startConsul();
    const { SecretID } = JSON.parse(await consul.put("acl/token", {})) as { SecretID: string };
    const problemsWith = async (token?: string) => {
      const read = readerOf(consul.https, { ca_file: caFile }, token);
      const host = { node: "n", region: "", address: "127.0.0.1" };
      return (await new ConsulSource({ read, tag: "patina", host, published: [] }).poll())
        ?.problems;
    };
    expect(await problemsWith("admin")).toEqual([]);
    await consul.put("agent/service/register", { Name: "a", Port: 1, Tags: ["patina"] });
    for (const token of [undefined, SecretID, "unknown"])
      expect(await problemsWith(token)).toEqual([expect.stringContaining("set consul.token")]);
    expect(await problemsWith("admin")).toEqual([]);
  },
);

function save(name: string, text: string): string {
  certificates.replace(join(certificates.folder, name), text);
  return join(certificates.folder, name);
}

function readerOf(port: number, tls: object, token?: string): ConsulReader {
  const client = { address: `127.0.0.1:${port}`, tls };
  return createConsulReader(consulSection.parse({ client, token }));
}

/** Starts an agent with ACLs and TLS that listens only on loopback and makes no outgoing connections. */
async function startConsul() {
  const [http, https = 0, rpc, gossip] = await freePorts(4);
  const config = {
    node_name: "test",
    bind_addr: "127.0.0.1",
    client_addr: "127.0.0.1",
    disable_update_check: true,
    connect: { enabled: false },
    ports: { http, https, server: rpc, serf_lan: gossip, serf_wan: -1, dns: -1, grpc: -1 },
    acl: { enabled: true, default_policy: "deny", tokens: { master: "admin", agent: "admin" } },
    ca_file: caFile,
    cert_file: save("agent.pem", server.cert),
    key_file: save("agent.key", server.key),
  };
  const args = ["agent", "-dev", "-config-file", save("consul.json", JSON.stringify(config))];
  const child = spawn("consul", args, { stdio: "ignore" });
  const exited = once(child, "exit");
  const headers = { "x-consul-token": "admin" };
  return {
    https,
    /** Retries until the agent has started and its ACL system is ready. */
    async put(path: string, body?: unknown): Promise<string> {
      let text = "";
      await until(`Consul accepts ${path}`, async () => {
        const options = { method: "PUT", headers, body: JSON.stringify(body) };
        const response = await fetch(`http://127.0.0.1:${http}/v1/${path}`, options).catch(
          () => null,
        );
        text = (await response?.text()) ?? "";
        return response?.ok === true;
      });
      return text;
    },
    async [Symbol.asyncDispose](): Promise<void> {
      child.kill("SIGKILL");
      await exited;
    },
  };
}
