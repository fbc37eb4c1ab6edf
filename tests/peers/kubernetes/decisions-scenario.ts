/** `decisions-scenario.ts EARLIER_TREE` upgrades installations of the chart of 0.8, without running their pods. */
import assert from "node:assert/strict";
import { Cluster, createNetwork } from "./cluster.ts";

const [EARLIER_TREE = ""] = process.argv.slice(2);
const DAEMON_SET = "/apis/apps/v1/namespaces/patina/daemonsets/patina";
const TCP_PORTS = { PATINA__PROXY__TCP__PORTS: [5432] };

await createNetwork();
const cluster = await Cluster.start("ams", 1, { hasControllers: false });
const install = (values: object) =>
  cluster.helm(["install", "--create-namespace", "patina"], values, EARLIER_TREE);
const upgrade = (values: object = {}) => cluster.helm(["upgrade", "patina"], values);

// A default installation has a token, and needs no decision.
await install({});
await upgrade();
assert.deepEqual(await authzVariables(), ["PATINA__API__AUTHZ__BEARER"]);
// Once it is upgraded, it can get a TCP listener without a decision.
await upgrade({ env: TCP_PORTS });
await cluster.uninstall();

await install({ protectApi: false, env: TCP_PORTS });
const before = await readPod();
await assert.rejects(upgrade({ env: TCP_PORTS }), /Set protectApi=true[^]*TCP_CONNECT_AS=remote/);
await assert.rejects(upgrade({ protectApi: true, env: TCP_PORTS }), /TCP_CONNECT_AS=remote/);
assert.deepEqual(await readPod(), before);

const env = { ...TCP_PORTS, PATINA__LOCAL_SERVICES__TCP_CONNECT_AS: "local" };
await upgrade({ protectApi: false, env });
assert.deepEqual(await authzVariables(), ["PATINA__API__AUTHZ__REQUIRED"]);
// A later upgrade keeps the decision, until the values change it.
await upgrade({ env });
assert.deepEqual(await authzVariables(), ["PATINA__API__AUTHZ__REQUIRED"]);
await upgrade({ protectApi: true, env });
assert.deepEqual(await authzVariables(), ["PATINA__API__AUTHZ__BEARER"]);
process.exit(0);

interface Pod {
  readonly containers: readonly { readonly env: readonly { readonly name: string }[] }[];
}

async function readPod(): Promise<Pod> {
  return (await cluster.api.call<{ spec: { template: { spec: Pod } } }>(DAEMON_SET)).spec.template
    .spec;
}

async function authzVariables(): Promise<string[]> {
  const { containers } = await readPod();
  return containers[0]!.env.map(({ name }) => name).filter((name) => name.includes("AUTHZ"));
}
