/** Follows the remedies for an edge's apps, sites, certificates and config, in one cluster. */
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { connect } from "node:tls";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { encodeVersion, versionRowId } from "#model/rows/access-versions.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { issueServerCertificate } from "#replica/driver/certificates/certificates.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { awaitProblem, editConfig, followRemedy, POLL } from "../../support/remedy-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const SLOW = { timeout: 400_000 };
let cluster: Cluster;
let edge: TestHost;
let worker: TestHost;
let httpsPort = 0;
let backend = "";

beforeAll(async () => {
  [httpsPort = 0] = await freePorts(1);
  const sources = { files: { path: "sites" } };
  const ofEdge = {
    sources,
    proxy: { tls: { addr: `127.0.0.1:${httpsPort}` } },
    certificates: { edge_key_file: "edge.key" },
  };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: { sources } },
    { name: "edge", kind: "edge", bootstrap: ["worker"], config: ofEdge },
  ]);
  [edge, worker] = [cluster.host("edge"), cluster.host("worker")];
  for (const host of [edge, worker]) {
    mkdirSync(join(host.folder, "sites"));
    writeFileSync(join(host.folder, "sites/empty.yaml"), "sites: []\n");
  }
  await callPatina(["certs", "key", "create", join(edge.folder, "edge.key")]);
  await cluster.start("worker", "edge");
  backend = (await cluster.startMachine("app")).address;
});

afterAll(() => cluster.close());

test("patina certs add ends a missing certificate, and one that is overdue for renewal", async () => {
  await worker.put("/v1/apps/tls", {});
  await worker.put("/v1/hostnames/tls.test", { app: "tls" });
  await edge.refuses("tls.test", 503);
  await once(connect({ host: "127.0.0.1", port: httpsPort, servername: "tls.test" }), "error");
  await followRemedy(edge.configFile, /no certificate for tls\.test\n.*certs add/, async () => {
    const { stdout } = await run(edge, "explain", "https://tls.test/");
    expect(stdout).toContain("first failing step: certificate");
    await upload("tls.test", DAY_MS);
  });
  await followRemedy(edge.configFile, /overdue for renewal: tls\.test\n.*certs add/, () =>
    upload("tls.test", 80 * DAY_MS),
  );
});

test.runIf(IS_FULL)("patina certs replaces or removes an expired certificate", SLOW, async () => {
  const [replaced, removed] = ["a.expired.test", "b.expired.test"];
  for (const name of [replaced, removed]) await upload(name, 20_000);
  // The edge checks again when a certificate changes, and otherwise only after a long period.
  const hasExpired = async (): Promise<string> => {
    await upload("c.expired.test", 80 * DAY_MS);
    return await succeed(edge, "status");
  };
  await expect
    .poll(hasExpired, { ...POLL, interval: 3_000 })
    .toContain(`have expired: ${replaced}, ${removed}`);
  const problemOf = (name: string) => new RegExp(`have expired: .*${name}.*\\n.*\`patina certs\``);
  await followRemedy(edge.configFile, problemOf(replaced), () => upload(replaced, 80 * DAY_MS));
  await followRemedy(edge.configFile, problemOf(removed), () =>
    succeed(edge, "certs", "rm", removed),
  );
});

test.runIf(IS_FULL)("patina explain --probe names the machine of a failing app", async () => {
  const [port = 0] = await freePorts(1);
  // This name resolves without a DNS server.
  writeSite(worker, "localhost", { backends: port });
  await edge.refuses("localhost", 502);
  await followRemedy(
    edge.configFile,
    /^FAILING .*localhost.*\n.*explain URL --probe/m,
    async () => {
      const { stdout } = await run(edge, "explain", "http://localhost/", "--probe");
      expect(stdout).toMatch(/connection refused[^]*first failing step: machine/);
      const server = createServer((_request, response) => response.end("up"));
      await once(server.listen(port, "127.0.0.1"), "listening");
      onTestFinished(() => server.close().closeAllConnections());
      await edge.routes("localhost", "up");
    },
  );
});

test("patina apps unset ends the problem of an access rule without a value", async () => {
  await worker.put("/v1/apps/blank", {});
  await succeed(
    worker,
    "exec",
    `UPDATE apps SET settings = '{"basic_auth":null}' WHERE id = 'blank'`,
  );
  await followRemedy(worker.configFile, /"patina apps unset blank basic_auth"/, follow(worker));
});

test.runIf(IS_FULL).each([
  ["set", "ip_allow=10.0.0.0/8"],
  ["unset", "ip_allow"],
])("patina apps %s ends a conflict between two allow lists", async (verb, argument) => {
  const app = `closed-${verb}`;
  await worker.put(`/v1/apps/${app}`, { settings: { ip_allow: ["10.0.0.0/8"] } });
  await addConcurrentVersion(app, "192.0.2.0/24");
  const problem = new RegExp(`"patina apps ${verb} ${app} ip_allow`);
  await followRemedy(edge.configFile, problem, () => succeed(worker, "apps", verb, app, argument));
});

test("patina apps show has the rule that overrules an app's row, until the app is published again", async () => {
  await worker.put("/v1/apps/merged", { settings: { via: true } });
  await addConcurrentVersion("merged", "192.0.2.0/24");
  await followRemedy(edge.configFile, /"patina apps show merged"/, async () => {
    expect(await succeed(worker, "apps", "show", "merged")).toContain("192.0.2.0/24");
    await worker.put("/v1/apps/merged", { settings: { ip_allow: ["192.0.2.0/24"] } });
  });
});

test.runIf(IS_FULL)(
  "publishing an app again ends the report of another host's weaker rule",
  async () => {
    const put = (host: TestHost, network: string) =>
      host.put("/v1/apps/opened?take_over=true", { settings: { ip_allow: [network] } });
    await worker.put("/v1/hostnames/opened.test", { app: "opened" });
    for (const [host, network] of [
      [worker, "10.0.0.0/8"],
      [worker, "10.1.0.0/16"],
      [edge, "10.0.0.0/8"],
    ] as const) {
      await put(host, network);
      await expect.poll(() => succeed(edge, "apps", "show", "opened"), POLL).toContain(network);
    }
    await followRemedy(edge.configFile, /weakened ip_allow of the app opened/, () =>
      put(edge, "10.1.0.0/16"),
    );
  },
);

test("patina apply restores a site that the API has changed", async () => {
  const file = writeSite(worker, "changed.test", { compression: true });
  await edge.routes("changed.test", "app");
  await succeed(worker, "apps", "unset", "changed.test", "compression");
  await followRemedy(worker.configFile, /changed\.test differs from this file.*patina apply/, () =>
    succeed(worker, "apply", file),
  );
});

test("patina apply replaces an app from the API with a site", async () => {
  await worker.put("/v1/apps/api.test", { settings: { ip_allow: ["10.0.0.0/8"] } });
  const file = writeSite(worker, "api.test");
  await followRemedy(worker.configFile, /api\.test is not published.*patina apply/, () =>
    succeed(worker, "apply", file),
  );
  await edge.routes("api.test", "app");
});

test.runIf(IS_FULL)("patina apps take-over applies a host's different copy of a site", async () => {
  writeSite(worker, "shared.test", { ip_allow: "10.0.0.0/8" });
  await edge.refuses("shared.test", 403);
  writeSite(edge, "shared.test");
  const problem = /version that worker has published.*"patina apps take-over shared\.test"/;
  await followRemedy(edge.configFile, problem, follow(edge));
  await edge.routes("shared.test", "app");
});

test.runIf(IS_FULL)("patina apply applies an outdated copy that has inherited a site", async () => {
  writeSite(worker, "old.test", { ip_allow: "10.0.0.0/8" });
  await edge.refuses("old.test", 403);
  const file = writeSite(edge, "old.test");
  await awaitProblem(edge.configFile, /old\.test differs from the version/);
  writeFileSync(join(worker.folder, "sites/old.test.json"), '{ "sites": [] }');
  await followRemedy(edge.configFile, /old\.test is not applied.*seems older.*patina apply/, () =>
    succeed(edge, "apply", file),
  );
  await edge.routes("old.test", "app");
});

test.runIf(IS_FULL)("the named command applies an edit that lacks a published rule", async () => {
  for (const host of [worker, edge]) {
    writeSite(host, "edit.test");
    await expect.poll(() => succeed(edge, "machines", "list"), POLL).toMatch(machineOn(host));
  }
  writeSite(worker, "edit.test", { ip_allow: "10.0.0.0/8" });
  await edge.refuses("edit.test", 403);
  writeSite(edge, "edit.test", { compression: true });
  await followRemedy(edge.configFile, /edit\.test .* lacks the ip_allow.*"$/m, follow(edge));
  await edge.routes("edit.test", "app");
});

test.runIf(IS_FULL)("patina apply applies an edit that lacks a rule from the API", async () => {
  writeSite(worker, "owned.test");
  await edge.routes("owned.test", "app");
  await succeed(worker, "apps", "set", "owned.test", "ip_allow=10.0.0.0/8");
  await edge.refuses("owned.test", 403);
  const file = writeSite(worker, "owned.test", { compression: true });
  await followRemedy(worker.configFile, /owned\.test .* lacks the ip_allow.*patina apply/, () =>
    succeed(worker, "apply", file),
  );
  await edge.routes("owned.test", "app");
});

test.runIf(IS_FULL)("a reload or a restart applies the config's pending changes", async () => {
  editConfig(worker.configFile, { "log.level": "debug" });
  await followRemedy(worker.configFile, /not in effect.*run patina reload/, async () => {
    expect(await succeed(worker, "reload")).not.toContain("edge");
  });
  editConfig(edge.configFile, { "proxy.http": `127.0.0.1:${(await freePorts(1))[0]}` });
  await followRemedy(edge.configFile, /not in effect.*restart Patina/, async () => {
    await edge.end();
    await cluster.start("edge");
  });
  editConfig(edge.configFile, { "proxy.http": `127.0.0.1:${edge.httpPort}` });
  await edge.end();
  await cluster.start("edge");
});

test.runIf(IS_FULL)(
  "patina history on an edge shows the object of a write loop",
  SLOW,
  async () => {
    let isLooping = true;
    const ids = Array.from({ length: 40 }, (_, at) => `loop-${at}`);
    const loop = (async () => {
      for (let round = 0; isLooping; round++) {
        const write = "INSERT OR REPLACE INTO hostnames (hostname, app_id) VALUES (?, ?)";
        const statements = ids.map((id) => [write, [`${id}.test`, ids[round % 2]]]);
        expect((await worker.api("POST", "/v1/transactions", statements)).status).toBe(200);
      }
    })();
    const stopLoop = async (): Promise<void> => {
      isLooping = false;
      await loop;
    };
    onTestFinished(stopLoop);
    const problem = /^BRAKED +this host .*\n.*`patina history` on an edge/m;
    await followRemedy(worker.configFile, problem, async () => {
      await expect.poll(() => succeed(edge, "history"), POLL).toMatch(/worker .*loop-/);
      await stopLoop();
    });
    await expect.poll(() => succeed(edge, "status"), POLL).not.toContain("writing too fast");
  },
);

function run(host: TestHost, ...words: string[]) {
  return callPatina([...words, "--config", host.configFile]);
}

async function succeed(host: TestHost, ...words: string[]): Promise<string> {
  const { code, stdout, stderr } = await run(host, ...words);
  expect(code, stderr).toBe(0);
  return stdout;
}

/** Returns a remedy that runs the quoted command in a problem's text. */
function follow(host: TestHost): (text: string) => Promise<string> {
  return (text) => succeed(host, ...(/"patina ([^"]+)"/.exec(text)?.[1] ?? "").split(" "));
}

function machineOn({ options }: TestHost): RegExp {
  return new RegExp(`edit\\.test.* ${options.name}\\b`);
}

/** Writes a site with the test's backend, and returns its file. */
function writeSite(host: TestHost, hostnames: string, fields: object = {}): string {
  const file = join(host.folder, "sites", `${hostnames}.json`);
  writeFileSync(file, JSON.stringify({ sites: [{ hostnames, backends: backend, ...fields }] }));
  return file;
}

/** Uploads a certificate with a lifetime of 90 days, of which `leftMs` remain. */
async function upload(name: string, leftMs: number): Promise<void> {
  const { certificatePem, keyPem } = await issueServerCertificate(
    { certificatePem: cluster.authorityPem, keyPem: cluster.authorityKeyPem },
    { nowMs: Date.now() + leftMs - 90 * DAY_MS, validityDays: 90, addresses: [], names: [name] },
  );
  const file = join(edge.folder, "upload.pem");
  writeFileSync(file, `${certificatePem}\n${keyPem}`);
  await succeed(edge, "certs", "add", file);
}

/** Inserts the version that a host would have written without having seen the app. */
async function addConcurrentVersion(app: string, network: string): Promise<void> {
  const settings = APP_SETTINGS.toColumn({ ip_allow: [network] });
  const version = { id: "1.other.host", settings, replaces: [], column: [1, 1] };
  const values = `'${versionRowId(app, version.id)}', '${encodeVersion(version)}'`;
  await succeed(worker, "exec", `INSERT INTO apps (id, name) VALUES (${values})`);
}
