/**
 * Follows the guide to custom domains with Pebble and BIND. The guide's commands call a worker host, and
 * only its first section has the admin token. The tests are the steps of one journey, and run in order.
 */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { get } from "node:https";
import { join } from "node:path";
import type { TLSSocket } from "node:tls";
import { promisify } from "node:util";
import { parse } from "smol-toml";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { type Bind, startBind } from "#proxy/control/certificates/acme/dns/bind-fixture.ts";
import { type Pebble, startPebble } from "#proxy/control/certificates/acme/pebble-fixture.ts";
import { parseSteps } from "../../repository/example-blocks.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { LIMIT_MS, send, until } from "../../support/request-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";
import { cliScript } from "../../support/tested-code.ts";

const GUIDE = readFileSync(join(ROOT, "docs/guides/custom-domains.md"), "utf8").replaceAll(
  "192.0.2.10",
  "127.0.0.1",
);
const PATIENT = { timeout: LIMIT_MS, interval: 200 };
const ADMIN_TOKEN = "admin-token-of-the-platform";
const [ONE, TWO, THREE] = ["www.customer-one.com", "customer-two.com", "shop.customer-three.com"];

let bind: Bind;
let pebble: Pebble;
let cluster: Cluster;
let httpsPort = 0;
let token = "";
let rivalToken = "";

describe("the guide to custom domains", needs("pebble", "bind", "dig", "curl"), () => {
  beforeAll(async () => {
    const zones = {
      "your-saas.com": ["edge A 127.0.0.1"],
      "customer-one.com": ["www CNAME edge.your-saas.com."],
      "customer-two.com": ["@ A 198.51.100.7"],
      "customer-three.com": ['@ CAA 0 issue "other-ca.test"'],
    };
    bind = await startBind(zones, { updatable: "ANY" });
    const [httpPort = 0, tlsPort = 0] = await freePorts(2);
    httpsPort = tlsPort;
    pebble = await startPebble({ httpPort, tlsPort }, { dnsServer: bind.address });
    const [edgeKeys, workerKeys] = parseSteps(GUIDE).flatMap(({ kind, text }) =>
      kind === "merge" ? [parse(text) as Record<string, object>] : [],
    );
    const edge = {
      proxy: { http: `127.0.0.1:${httpPort}`, tls: { addr: `127.0.0.1:${tlsPort}` } },
      certificates: { edge_key_file: "edge.key" },
      // An active hostname is then inspected every 7 seconds.
      acme: { ...pebble.config, default_tls: "auto", retry_ms: 20, ...edgeKeys?.["acme"] },
    };
    const worker = {
      api: { authz: { "bearer-token": ADMIN_TOKEN }, ...workerKeys?.["api"] },
      certificates: { edge_key_file: "../edge/edge.key.pub", internal_zones: ["office.net"] },
    };
    cluster = await Cluster.create([
      { name: "edge", kind: "edge", config: edge },
      { name: "worker", kind: "worker", bootstrap: ["edge"], config: worker },
    ]);
    createEdgeKeyFile(join(cluster.host("edge").folder, "edge.key"));
    await cluster.start("edge", "worker");
    await cluster.host("edge").publish("saas.test", await cluster.startMachine("saas"));
    // A write waits only five seconds for the worker host to catch up, and this computer may be slower.
    await until("the worker host has caught up", async () => {
      return (await call("GET /v1/apps", undefined, ADMIN_TOKEN)).status === 200;
    });
    await follow("Set up the platform");
    token = readFileSync(join(cluster.folder, "saas.auth"), "utf8").trim().split(" ")[2]!;
    const rival = { name: "rival", scope: "app", app: "rival", custom_domains: true };
    rivalToken = (await call("POST /v1/tokens", rival, ADMIN_TOKEN)).body["token"] as string;
  });

  afterAll(async () => {
    await cluster?.close();
    await Promise.all([pebble?.stop(), bind?.stop()]);
  });

  test("a domain with correct records gets HTTPS", async () => {
    await follow("Add a domain");
    await expect.poll(() => visit(ONE), PATIENT).toMatchObject({ status: 200 });
  });

  test("a domain that points elsewhere gets HTTPS once its record is corrected", async () => {
    await follow("Help a customer with DNS");
    const records = [{ type: "A", name: TWO, value: "127.0.0.1" }];
    expect(await viewOf(TWO)).toMatchObject({ dns: { subdomain: records, apex: records } });
    await changeDns(`delete ${TWO} A`, `add ${TWO} 3600 A 127.0.0.1`);
    await becomes(TWO, "active", []);
    await expect.poll(() => visit(TWO), PATIENT).toMatchObject({ status: 200 });
  });

  test("a domain whose CAA record excludes the CA gets no order until it has the suggested record", async () => {
    await call(`PUT /v1/hostnames/${THREE}`, { app: "saas" });
    // An edge waits two seconds before it checks a new hostname, but this computer may be slower.
    expect((await call("GET /v1/certificates")).body["certificates"]).toContainEqual(
      expect.objectContaining({
        hostname: THREE,
        status: expect.objectContaining({
          state: expect.stringMatching(/^(?:pending|waiting-for-dns)$/),
        }),
      }),
    );
    await becomes(THREE, "waiting-for-dns", ["missing", "caa"]);
    await changeDns(`add ${THREE} 3600 CNAME edge.your-saas.com.`);
    await becomes(THREE, "waiting-for-dns", ["caa"]);
    const target = ["--api-addr", cluster.host("worker").apiAddress, "--token", token];
    const { stdout } = await callPatina(["certs", "show", THREE, ...target]);
    expect(stdout).toContain(`${THREE} CNAME edge.your-saas.com`);
    expect(cluster.host("edge").log.filter(({ hostname }) => hostname === THREE)).toEqual([]);
    const [, name, data] = /add the record (\S+) (CAA .*)/.exec(stdout) ?? [];
    await changeDns(`add ${name} 3600 ${data}`);
    await becomes(THREE, "active", []);
  });

  test("another app can neither see, renew nor take the domains, and reserved names are denied", async () => {
    const statusOf = async (line: string, body?: object) =>
      (await call(line, body, rivalToken)).status;
    expect([
      await statusOf(`GET /v1/certificates/${ONE}`),
      await statusOf(`POST /v1/certificates/${ONE}/renew`),
      await statusOf(`PUT /v1/hostnames/${ONE}`, { app: "rival" }),
      await statusOf(`DELETE /v1/hostnames/${ONE}`),
      await statusOf("PUT /v1/hostnames/login.your-saas.com", { app: "rival" }),
      await statusOf("PUT /v1/hostnames/nas.office.net", { app: "rival" }),
    ]).toEqual([404, 404, 403, 403, 403, 403]);
    for (const query of ["", "?app=saas", "?state=active"]) {
      const { body } = await call(`GET /v1/certificates${query}`, undefined, rivalToken);
      expect(body).toEqual({ certificates: [], next: null });
    }
  });

  test("a domain that moves away is reported and still served, until it returns", async () => {
    await changeDns(`delete ${THREE} CNAME`, `add ${THREE} 3600 A 198.51.100.7`);
    await becomes(THREE, "moved", ["elsewhere"]);
    const { body } = await call("GET /v1/certificates?state=moved");
    expect(body).toMatchObject({ certificates: [{ hostname: THREE }], next: null });
    expect(await visit(THREE)).toMatchObject({ status: 200 });
    await changeDns(`delete ${THREE} A`, `add ${THREE} 3600 A 127.0.0.1`);
    await becomes(THREE, "active", []);
  });

  test("the token lists, renews and removes its domains", async () => {
    const { serial } = await visit(ONE);
    await follow("List, renew and remove domains");
    await expect.poll(async () => (await visit(ONE)).serial, PATIENT).not.toBe(serial);
    expect((await call(`GET /v1/certificates/${TWO}`)).status).toBe(404);
    await expect.poll(() => visit(TWO), PATIENT).toMatchObject({ status: 404 });
  });
});

/** Runs the commands of a section. Each is repeated until its output contains the guide's JSON. */
async function follow(heading: string): Promise<void> {
  const { apiAddress, configFile } = cluster.host("worker");
  const section = GUIDE.split("\n## ").find((text) => text.startsWith(heading))!;
  const prelude = `curl() { command curl -q --fail-with-body -sS --noproxy '*' "$@"; }
    patina() { '${process.execPath}' '${cliScript()}' "$@" --config '${configFile}'; }\n`;
  for (const step of parseSteps(section.replaceAll("127.0.0.1:8081", apiAddress))) {
    if (!("output" in step)) continue;
    const run = () =>
      promisify(execFile)("bash", ["-ec", prelude + step.text], { cwd: cluster.folder });
    if (step.output === null) await run();
    else
      await expect
        .poll(async (): Promise<unknown> => JSON.parse((await run()).stdout), PATIENT)
        .toMatchObject(JSON.parse(step.output.join("")) as object);
  }
}

async function call(line: string, document?: object, secret = token) {
  const [method = "", path = ""] = line.split(" ");
  const headers = { authorization: `Bearer ${secret}`, "content-type": "application/json" };
  const options = { method, headers, ...(document && { body: JSON.stringify(document) }) };
  const { status, text } = await send(cluster.host("worker").ports.api, path, options);
  return { status, body: JSON.parse(text) as Record<string, unknown> };
}

async function viewOf(hostname: string): Promise<object> {
  return (await call(`GET /v1/certificates/${hostname}`)).body;
}

async function becomes(hostname: string, state: string, codes: readonly string[]): Promise<void> {
  const expected = { status: { state }, dns: { problems: codes.map((code) => ({ code })) } };
  await expect.poll(() => viewOf(hostname), PATIENT).toMatchObject(expected);
}

/** Changes one zone as its owner would, in one transaction. */
async function changeDns(...updates: readonly string[]): Promise<void> {
  const run = promisify(execFile)("nsupdate", ["-k", bind.provider.secret_file]);
  const zone = updates[0]!.split(" ")[1]!.split(".").slice(-2).join(".");
  const lines = [`server ${bind.address.replace(":", " ")}`, `zone ${zone}`, ...updates, "send\n"];
  run.child.stdin?.end(lines.join("\n"));
  await run;
}

/** Sends a request over HTTPS, and trusts only Pebble's root. */
function visit(host: string): Promise<{ status: number | undefined; serial: string }> {
  const options = { host: "127.0.0.1", port: httpsPort, servername: host, headers: { host } };
  return new Promise((resolve, reject) => {
    get({ ...options, ca: pebble.root, agent: false }, (response) => {
      const serial = (response.socket as TLSSocket).getPeerX509Certificate()?.serialNumber ?? "";
      response.resume().on("end", () => resolve({ status: response.statusCode, serial }));
    }).on("error", reject);
  });
}
