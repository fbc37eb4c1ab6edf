/**
 * Installs the Debian package, the archive and the container image in chroots of a minimal Debian, which
 * have no Node, compiler or network. The tests of the package build on each other. `tests/emulated/qemu/` tests
 * what needs systemd.
 */
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { ensureDebianRoot } from "../support/debian-root.ts";
import { needs } from "../support/peer-tests.ts";
import { LIMIT_MS, until } from "../support/request-fixture.ts";
import { type Running, Sandbox } from "../support/sandbox-fixture.ts";
import { ROOT } from "../support/source-tree.ts";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { buildImage } from "./container-fixture.ts";
import {
  appDocuments,
  buildNewerPackage,
  buildSnapshot,
  NEWER_VERSION,
  type Snapshot,
} from "./snapshot-fixture.ts";

const TOLERANT = Object.entries(TOLERANT_CONFIG)
  .map(([name, value]) => `${name}=${value}`)
  .join(" ");
const AS_NOBODY = "setpriv --reuid=nobody --regid=nogroup --clear-groups";

describe("on a minimal Debian", needs("debootstrap"), () => {
  let folder: string;
  let debian: string;
  let snapshot: Snapshot;
  let sandbox: Sandbox;
  /** The root directory of the host on which the package is installed. */
  let root: string;
  let edge: Running;

  const run = (script: string): Promise<string> => sandbox.run(script, { root });
  const serves = (url: string, host: string): Promise<void> =>
    until(`${url} is proxied`, async () => (await sandbox.get(url, { host })).text === "hello");
  const install = async (deb: string, into: string): Promise<void> => {
    await sandbox.run(`cp '${deb}' ${into}/tmp/patina.deb`);
    await sandbox.run("dpkg --install /tmp/patina.deb && rm /tmp/patina.deb", { root: into });
  };

  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), "patina-debian-"));
    [debian, snapshot] = await Promise.all([ensureDebianRoot(), buildSnapshot(folder)]);
    sandbox = await Sandbox.open();
    const app = `require("http").createServer((_, response) => response.end("hello")).listen(3000)`;
    sandbox.start(`exec '${process.execPath}' -e '${app}'`);
    root = await sandbox.makeRoot("edge", debian);
    await install(snapshot.deb, root);
  }, 8 * LIMIT_MS);

  afterAll(async () => {
    await sandbox?.close();
    rmSync(folder, { recursive: true, force: true });
  });

  test("after root runs patina init, the service user proxies a request on port 80", async () => {
    expect(await run("cd ~ && patina init --addr 127.0.0.1")).toContain("enable --now patina\n");
    edge = sandbox.start(`exec env ${TOLERANT} patina run`, { root });
    await edge.waitForOutput("edge-ready");
    await run(`cd ~ && umask 077 && echo '${appDocuments()}' >app.json && patina publish app.json`);
    await serves("http://127.0.0.1/", "app.test");
    expect(await run("patina status && patina check")).toMatch(/(?:\[::\]|0\.0\.0\.0):443/);
    expect(await run("find /etc/patina /var/{lib,cache}/patina ! -user patina")).toBe("");
    expect(edge.output()).toContain('"sockets":"native"');
    expect(edge.output()).not.toMatch(/"level":"error"|unavailable/);
  });

  test("another user cannot call the API, and is sent to sudo for commands that need the config", async () => {
    await expect(run(`${AS_NOBODY} patina hostnames list`)).rejects.toThrow(/token|sudo/i);
    await expect(run(`${AS_NOBODY} patina reload`)).rejects.toThrow(/patina\.toml: .*with sudo/);
  });

  test("root's commands either read root's files, or explain that they run as another user", async () => {
    const check = "cd ~ && umask 077 && echo 'items: []' >none.yaml && patina check-ingresses";
    await expect(run(`${check} none.yaml`)).rejects.toThrow(/has no Ingress/);
    await expect(run("cd ~ && patina certs key create a.key")).rejects.toThrow(/runs as the owner/);
  });

  test("a patina.toml in the current directory overrides the system's config", async () => {
    const script = "cd $(mktemp -d) && echo 'oops' >patina.toml && patina status";
    await expect(run(script)).rejects.toThrow(/\/tmp\/.*patina\.toml.*not valid TOML/);
  });

  test("after root runs patina join, the service user has the config of a worker host", async () => {
    const token = /patina1_\S+/.exec(await run("patina join-token create"))?.[0];
    const worker = await sandbox.makeRoot("worker", debian);
    await install(snapshot.deb, worker);
    const script = `
      patina join ${token} --name worker --set gossip.addr=127.0.0.1:8786 api.addr=127.0.0.1:8082
      patina check --agent >/dev/null 2>&1
      cat /etc/patina/patina.toml
      stat -c '%U %n' /var/lib/patina/tls/host.key`;
    const output = await sandbox.run(script, { root: worker });
    expect(output).toContain("enable --now patina-agent\n");
    expect(output).toContain("patina /var/lib/patina/tls/host.key");
    expect(output).not.toContain("[proxy");
  });

  test("a newer package keeps a version's files until no process uses them", async () => {
    const current = async (): Promise<string> =>
      (await run("readlink -f /usr/lib/patina/current")).trim();
    const versions = async (): Promise<string[]> =>
      (await run("ls -d /usr/lib/patina/versions/*")).trim().split("\n");
    const first = await current();
    await install(await buildNewerPackage(snapshot.deb, folder), root);
    expect(await run("patina --version")).toBe(`${NEWER_VERSION}\n`);
    expect(await versions()).toEqual([first, await current()]);
    // The old process loads the code of this route on first use.
    const token = /^bearer-token = "(\w+)"$/m.exec(await run("cat /etc/patina/patina.toml"))![1]!;
    expect((await sandbox.get("http://127.0.0.1:8081/v1/fleet", { token })).status).toBe(200);

    const pid = /pid (\d+)/.exec(await run("patina upgrade"))?.[1];
    expect(await run(`cat /proc/${pid}/cmdline`)).toContain(await current());
    await serves("http://127.0.0.1/", "app.test");

    await run("kill $(cat /var/lib/patina/state/supervisor.pid)");
    expect(await edge.code).toBe(0);
    await run("dpkg-reconfigure patina");
    expect(await versions()).toEqual([await current()]);
  });

  test("the package keeps the previous version active until the config decides about an API without a token", async () => {
    const current = (): Promise<string> => run("readlink -f /usr/lib/patina/current");
    const before = await current();
    // These edits leave the files of a stopped host of 0.8 whose API had no token.
    await run(`
      cd /var/lib/patina/state
      sed -i '/^bearer-token/d' /etc/patina/patina.toml
      sed -i 's/"authz":/"unknown":/' effective-config.json`);
    const configure = (): Promise<string> => run("/var/lib/dpkg/info/patina.postinst configure");
    await expect(configure()).rejects.toThrow(/api\.authz\.required[^]*dpkg --configure patina/);
    expect(await current()).toBe(before);

    await run("sed -i '/^.api.authz.$/a required = true' /etc/patina/patina.toml");
    await configure();
    expect(await current()).not.toBe(before);
  });

  test("installing the package after its removal starts the enabled unit, but an upgrade does not", async () => {
    // These scripts stand in for a systemd on which only the edge's unit is enabled, and none is running.
    await run(`
      mkdir -p /run/systemd/system && cd /usr/local/sbin && touch /tmp/invoked
      printf '#!/bin/sh\ncase "$*" in show*) echo inactive ;; *is-enabled*agent*) exit 1 ;; esac' >systemctl
      printf '#!/bin/sh\necho "$*" >>/tmp/invoked' >deb-systemd-invoke
      chmod +x systemctl deb-systemd-invoke`);
    expect(await run("/var/lib/dpkg/info/patina.postinst configure && cat /tmp/invoked")).toBe("");
    await run("dpkg --remove patina");
    await install(snapshot.deb, root);
    expect(await run("grep start /tmp/invoked")).toBe("start patina.service\n");
  });

  test("the package rejects an upgrade from 0.7 only while a unit is running", async () => {
    const upgradeFrom = (version: string, state: string): Promise<string> =>
      run(`
        mkdir -p /run/systemd/system && cd $(mktemp -d)
        printf '#!/bin/sh\necho ${state}' >systemctl && chmod +x systemctl
        PATH=$PWD:$PATH /var/lib/dpkg/info/patina.preinst upgrade ${version}`);
    await expect(upgradeFrom("0.7.0", "active")).rejects.toThrow(/runs 0\.7\.0.*up to 0\.8/);
    expect(await upgradeFrom("0.7.0", "inactive")).toBe("");
    expect(await upgradeFrom("0.8.0", "active")).toBe("");
  });

  test("purging the package deletes the program, and keeps the config and the data", async () => {
    await run(`
      dpkg --purge patina
      test ! -e /usr/lib/patina
      ls /etc/patina/patina.toml /var/lib/patina/patina.db /var/lib/patina/ca`);
  });

  test("three commands and one short file serve three HTTPS sites", needs("pebble"), async () => {
    const network = await Sandbox.open();
    onTestFinished(() => network.close());
    const host = { root: await network.makeRoot("sites", debian) };
    const program = join(import.meta.dirname, "site-servers-fixture.ts");
    const environment = `PATH='${process.env["PATH"]}' TMPDIR=${host.root}/tmp`;
    const servers = network.start(
      `${environment} exec '${process.execPath}' '${program}' ${host.root}`,
    );
    await servers.waitForOutput("--set ");
    await network.run(`cp '${snapshot.deb}' ${host.root}/tmp/patina.deb`);
    // The origin shares the edge's IP address, so it cannot use port 443.
    const sites = readFileSync(join(ROOT, "docs/examples/sites.yaml"), "utf8").replace(
      "origin.example.net",
      "$&:9443",
    );
    expect(sites.split("\n").length).toBeLessThanOrEqual(19);

    await network.run("dpkg --install /tmp/patina.deb", host);
    await network.run(
      `patina init --addr 127.0.0.1 ${/--set .*/.exec(servers.output())?.[0]}`,
      host,
    );
    await network.run(`cat >/etc/patina/sites/sites.yaml <<'END'\n${sites}END`, host);
    await network
      .start(`exec env ${TOLERANT} NODE_EXTRA_CA_CERTS=/tmp/origin-ca.pem patina run`, host)
      .waitForOutput("edge-ready");

    const curl = `curl -sS --connect-to ::127.0.0.1: --cacert ${host.root}/tmp/pebble-root.pem`;
    for (const [request, expected] of [
      ["https://shop.example.com", "shop 200"],
      ["http://shop.example.com/a", "301 https://shop.example.com/a"],
      ["https://www.shop.example.com/a?b", "308 https://shop.example.com/a?b"],
      ["https://admin.example.com", " 401"],
      ["https://admin.example.com -u 'alice:correct horse'", "admin 200"],
      ["https://docs.example.com", "docs 200"],
    ]) {
      const send = () => network.run(`${curl} -w ' %{http_code} %{redirect_url}' ${request}`);
      await expect.poll(send, { timeout: LIMIT_MS / 2, interval: 200 }).toContain(expected);
    }
    const unprotect = `${AS_NOBODY} patina apps unset admin.example.com basic_auth`;
    await expect(network.run(unprotect, host)).rejects.toThrow(/401.*sudo/);
    expect(await network.run("patina apply /etc/patina/sites --dry-run", host)).toContain(
      "0 to create, 0 to change",
    );
  });

  test("the archive proxies a request from a read-only directory, through a link", async () => {
    const host = await sandbox.makeRoot("archive", debian);
    await sandbox.run(`
      cd ${host} && mkdir 'opt/any name'
      tar -xzf '${snapshot.archive}' -C 'opt/any name' --strip-components=1
      ln -s '/opt/any name/bin/patina' usr/local/bin/
      mount --bind -o ro opt opt`);
    const command = "patina proxy --to 127.0.0.1:3000 --listen 127.0.0.1:8080";
    const script = `exec ${AS_NOBODY} env HOME=/nonexistent ${TOLERANT} ${command}`;
    const proxy = sandbox.start(script, { root: host });
    await Promise.race([
      serves("http://127.0.0.1:8080/", "localhost"),
      proxy.code.then(() => Promise.reject(new Error(proxy.output()))),
    ]);
  });

  test("the container image builds from the archive without a network, and has patina and node", async () => {
    copyFileSync(join(ROOT, "deploy/Dockerfile"), join(folder, "Dockerfile"));
    copyFileSync(snapshot.archive, join(folder, basename(snapshot.archive)));
    const image = await buildImage(sandbox, { folder, base: debian });
    const script = `${image.entrypoint.join(" ")} --version && ${image.health[0]} --version`;
    expect(await sandbox.run(script, { root: image.root })).toMatch(/^\d+\.\d+\.\S+\nv\d+\./);
  });
});
