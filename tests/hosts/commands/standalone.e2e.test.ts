import { once } from "node:events";
import * as fs from "node:fs";
import { createServer } from "node:http";
import { request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { loadConfig } from "#cli/config/config-file.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { issueLocalCertificate } from "#cli/quick-proxy/local-ca.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { runPatina, startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { HAS_IPV6 } from "../main/serving-cluster.ts";
import { DemoCa } from "#cli/demo/demo-ca.ts";

test("a config is standalone without [gossip], and needs certificates with it", () => {
  using directory = fs.mkdtempDisposableSync(join(tmpdir(), "patina-standalone-"));
  const file = join(directory.path, "patina.toml");
  fs.writeFileSync(file, "[proxy]\n");
  expect(loadConfig({ file }).config.gossip.standalone).toBe(true);
  const environment = { PATINA__GOSSIP__ADDR: "127.0.0.1:0" };
  expect(() => loadConfig({ file, environment })).toThrow("gossip.tls");
  fs.writeFileSync(file, "[gossip]\n");
  expect(() => loadConfig({ file })).toThrow("remove [gossip] to run without a cluster");
});

test("concurrent first runs create one local CA, and an expired one is reported", async () => {
  using directory = fs.mkdtempDisposableSync(join(tmpdir(), "patina-standalone-"));
  const ca = join(directory.path, "ca");
  await Promise.all([1, 2].map(() => issueLocalCertificate(ca, ["a.test"], 1e12)));
  expect(fs.readdirSync(directory.path)).toEqual(["ca"]);
  await expect(issueLocalCertificate(ca, ["a.test"], 2e12)).rejects.toThrow("has expired; delete");
});

test("patina proxy --https serves an app, uses UDP only for HTTP/3, and cleans up on SIGINT", async () => {
  using directory = fs.mkdtempDisposableSync(join(tmpdir(), "patina-standalone-"));
  const [appPort, http, https] = (await freePorts(3)) as [number, number, number];
  const env = { ...TOLERANT_CONFIG, TMPDIR: directory.path, XDG_DATA_HOME: directory.path };
  const args = [
    ...`proxy --to 127.0.0.1:${appPort} --host app.test --https`.split(" "),
    ...`--listen 127.0.0.1:${http} --https-listen 127.0.0.1:${https}`.split(" "),
  ];
  const proxy = startPatina(args, { env });
  try {
    let printed = "";
    proxy.child.stdout!.on("data", (bytes: Buffer) => (printed += bytes.toString()));
    await until("the proxy is ready", () => printed.includes("Ctrl-C") || proxy.hasEnded);
    const caFile = join(directory.path, "patina/local-ca/ca.pem");
    expect(printed).toContain(`curl --cacert ${caFile}`);

    await using app = createServer((_, response) => response.end("hello"));
    await once(app.listen(appPort, "127.0.0.1"), "listening");
    const target = { host: "127.0.0.1", port: https, headers: { host: "app.test" } };
    const outgoing = request({ ...target, agent: false, ca: fs.readFileSync(caFile) }).end();
    const [response] = await once(outgoing, "response");
    expect(await text(response)).toBe("hello");
    expect(response.headers["alt-svc"]).toContain(`h3=":${https}"`);
    const redirect = await send(http, "/a", { headers: { host: `app.test:${http}` } });
    expect(redirect.headers.location).toBe(`https://app.test:${https}/a`);
    expect(socketsOf(proxy.child.pid!, "tcp")).not.toEqual([]);
    const udp = ["udp", "udp6"].flatMap((table) => socketsOf(proxy.child.pid!, table));
    const udpPorts = udp.map((line) => parseInt(/:([0-9A-F]{4}) /.exec(line)?.[1] ?? "", 16));
    expect(new Set(udpPorts)).toEqual(new Set([https]));

    const supervisorFile = fs.globSync(`${directory.path}/patina-proxy-*/state/supervisor.pid`);
    expect(parseInt(fs.readFileSync(supervisorFile[0] ?? "", "utf8"))).toBe(proxy.child.pid);

    const second = await runPatina(args, { env });
    expect([second.code, second.stderr]).toEqual([
      EXIT.portInUse,
      expect.stringContaining("--listen"),
    ]);
    proxy.child.kill("SIGINT");
    expect(await proxy.ending).toMatchObject({ code: 0 });
    expect(fs.readdirSync(directory.path).filter((name) => name.startsWith("patina-"))).toEqual([]);
  } finally {
    await proxy.end();
  }
});

test.runIf(HAS_IPV6)(
  "patina proxy --to localhost uses one address for each port, at which a program listens",
  async () => {
    const [appPort, v6Port, http] = (await freePorts(3)) as [number, number, number];
    await using app = createServer((_, response) => response.end("app"));
    await using other = createServer((_, response) => response.end("other"));
    await using v6 = createServer((_, response) => response.end("v6"));
    await once(app.listen(appPort, "127.0.0.1"), "listening");
    await once(other.listen(appPort, "::1"), "listening");
    await once(v6.listen(v6Port, "::1"), "listening");
    const args = `proxy --to localhost:${appPort} :${v6Port} --listen 127.0.0.1:${http}`.split(" ");
    const proxy = startPatina(args, { env: TOLERANT_CONFIG });
    try {
      let printed = "";
      proxy.child.stdout!.on("data", (bytes: Buffer) => (printed += bytes.toString()));
      await until("the proxy is ready", () => printed.includes("Ctrl-C") || proxy.hasEnded);
      const request = () => send(http, "/", { headers: { host: "localhost" } });
      const bodies = new Set<string>();
      await until("both ports have responded", async () => {
        for (const one of await Promise.all(Array.from({ length: 30 }, request)))
          bodies.add(one.text);
        return bodies.has("app") && bodies.has("v6");
      });
      expect(bodies).toEqual(new Set(["app", "v6"]));
    } finally {
      await proxy.end();
    }
  },
);

test("patina proxy --acme orders a certificate once, and serves it again after a restart", async () => {
  using directory = fs.mkdtempDisposableSync(join(tmpdir(), "patina-standalone-"));
  const [appPort, http, https] = (await freePorts(3)) as [number, number, number];
  await using ca = await DemoCa.start({ port: 0, validationPort: http });
  await using app = createServer((_, response) => response.end("hello"));
  await once(app.listen(appPort, "127.0.0.1"), "listening");
  const env = { ...TOLERANT_CONFIG, TMPDIR: directory.path, XDG_DATA_HOME: directory.path };
  const args = [
    ...`proxy --to 127.0.0.1:${appPort} --host app.test --https --acme ${ca.directoryUrl}`.split(
      " ",
    ),
    ...`--listen 127.0.0.1:${http} --https-listen 127.0.0.1:${https}`.split(" "),
  ];
  const target = { host: "127.0.0.1", port: https, headers: { host: "app.test" }, agent: false };
  for (const run of ["first", "second"]) {
    const proxy = startPatina(args, { env });
    try {
      await until(`the ${run} run serves the app with the CA's certificate`, async () => {
        const outgoing = request({ ...target, ca: ca.rootPem }).end();
        return (await text((await once(outgoing, "response"))[0])) === "hello";
      });
    } finally {
      await proxy.end();
    }
    ca.intercept = (_path, response) => response.writeHead(503).end() !== null;
  }
  expect(ca.orders).toHaveLength(1);
});

/** Returns the lines of a table in `/proc/net` for the sockets of a process and its descendants. */
function socketsOf(pid: number, table: string): string[] {
  const links = fs.readdirSync(`/proc/${pid}/fd`).map((fd) => linkOf(`/proc/${pid}/fd/${fd}`));
  const own = fs
    .readFileSync(`/proc/net/${table}`, "utf8")
    .split("\n")
    .filter((line) => links.includes(`socket:[${line.trim().split(/\s+/)[9]}]`));
  const children = fs.readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").match(/\d+/g) ?? [];
  return [...own, ...children.flatMap((child) => socketsOf(Number(child), table))];
}

function linkOf(path: string): string | null {
  try {
    return fs.readlinkSync(path);
  } catch {
    // The descriptor was closed after the directory was read.
    return null;
  }
}
