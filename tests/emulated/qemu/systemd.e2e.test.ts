/**
 * Installs the Debian package under a real systemd, as the manual describes, and operates it. Only
 * `npm run test:qemu` runs these tests. Each continues from the previous one, because starting an edge
 * takes minutes under emulation.
 */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { errorText } from "#base/errors.ts";
import { Http3Client } from "../../peers/http3/clients.ts";
import {
  appDocuments,
  buildNewerPackage,
  buildSnapshot,
  manualCommand,
  NEWER_VERSION,
} from "../../install/snapshot-fixture.ts";
import { PEERS } from "../../support/peer-catalog.ts";
import { send, type TestResponse, until } from "../../support/request-fixture.ts";
import { enabledUnit, Guest, GUEST_ADDRESS, GUEST_LIMIT_MS } from "./guest.ts";

const run = promisify(execFile);
const IS_ENABLED = process.env["PATINA_TEST_QEMU"] === "1";
const CONFIG = "/etc/patina/patina.toml";
const CGROUP = "/sys/fs/cgroup/system.slice/patina.service";
/** The size of the responses under /large/. */
const LARGE_BYTES = 256 * 1024;
/** A call that waits for a handover, which is seconds in the guest, can take minutes on the host. */
const PATIENT = { limitMs: GUEST_LIMIT_MS };
/** Lengthens the limits that emulation would exceed. */
const SLOW_HOST = `[Service]
WatchdogSec=300
Environment=PATINA__WATCHDOG__STEADY_MS=60000 PATINA__WATCHDOG__APPLY_MS=60000
Environment=PATINA__WATCHDOG__BOOT_MS=300000 PATINA__WATCHDOG__SILENCE_MS=120000
`;

let folder: string;
let deb: string;
let guest: Guest;
let apiHeaders: { authorization: string };

describe.runIf(IS_ENABLED)("the Debian package", { timeout: 2 * GUEST_LIMIT_MS }, () => {
  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), "patina-qemu-"));
    ({ deb } = await buildSnapshot(folder));
    guest = await createGuest();
    await guest.boot();
    await guest.run(`
      if command -v node cc; then exit 1; fi
      cd /srv
      ${manualCommand("sudo apt install")}
      ${manualCommand("sudo patina init")}
      ${manualCommand("sudo systemctl enable --now patina")}
      sudo patina publish app.json`);
    const token = /^bearer-token = "(\w+)"$/m.exec(await guest.run(`cat ${CONFIG}`))?.[1];
    apiHeaders = { authorization: `Bearer ${token}` };
    await untilServing();
  }, 3 * GUEST_LIMIT_MS);

  afterEach(async ({ task }) => {
    if (task.result?.state !== "fail") return;
    const command = "journalctl -n 80 -o cat -u patina -u patina-agent";
    process.stderr.write(await guest.run(command).catch(errorText));
  });

  afterAll(async () => {
    await guest?.[Symbol.asyncDispose]();
    rmSync(folder, { recursive: true, force: true });
  });

  test("serves HTTPS and HTTP/3 on port 443 once a certificate is added", async () => {
    await guest.run("sudo patina certs add /srv/app.pem /srv/app.key");
    const curl = "curl -s --cacert /srv/app.pem --resolve app.test:443:127.0.0.1 https://app.test/";
    await eventually("HTTPS works", async () => (await guest.run(`${curl} || true`)) === "hello");
    using client = new Http3Client("quic-go", guest.launcher());
    const connection = await client.connect({ port: 443, serverName: "app.test" });
    expect(String((await connection.fetch()).body)).toBe("hello");
  });

  test("lets the standby take over when the kernel kills the edge process", async () => {
    await eventually("there is a standby", async () => (await standbyPid()) !== "");
    const [supervisor, edge, standby] = [await mainPid(), await edgePid(), await standbyPid()];
    // This invokes the kernel's out-of-memory killer, which picks the process with the highest score.
    await guest.run(`echo 1000 >/proc/${edge}/oom_score_adj; echo f >/proc/sysrq-trigger`);
    await eventually("the standby is active", async () => (await edgePid()) === standby);
    expect(await guest.run(`cat ${CGROUP}/memory.events`)).toMatch(/^oom_kill 1$/m);
    expect((await request("/")).text).toBe("hello");
    expect(await mainPid()).toBe(supervisor);
  });

  test("stops cleanly for a reboot, and then serves with a MemoryMax of 512 MiB", async () => {
    await guest.run(manualCommand("sudo systemctl set-property"));
    await guest.reboot();
    await untilServing();
    const log = await guest.run("journalctl -b -1 -u patina -o cat");
    expect(log).toContain("patina.service: Deactivated successfully");
    expect(await guest.run(`cat ${CGROUP}/memory.max`)).toBe(`${512 * 2 ** 20}\n`);
  });

  test("upgrades with a full cache and without a failed request or API call", async ({
    annotate,
  }) => {
    const supervisor = await mainPid();
    await fillCache();
    await annotate(await replaceUnderTraffic("apt install /srv/newer.deb"));
    expect(await guest.run("patina --version")).toBe(`${NEWER_VERSION}\n`);
    const current = (await guest.run("readlink -f /usr/lib/patina/current")).trim();
    expect(await guest.run(`readlink /proc/${await edgePid()}/exe`)).toContain(current);
    expect(await mainPid()).toBe(supervisor);
  });

  test("reloads a changed config with a full cache, and rotates the access log", async ({
    annotate,
  }) => {
    await fillCache();
    await annotate(
      await replaceUnderTraffic(reloadWith('access_log = "/var/log/patina/access.log"')),
    );
    await untilLogged("/reloaded");
    await guest.run("logrotate --force /etc/logrotate.d/patina");
    await untilLogged("/rotated");
    await guest.run("grep /reloaded /var/log/patina/access.log.1");
  });

  test.for([
    ["misspelled = 1", "proxy.misspelled"],
    ["threads = 3", "a reload cannot change proxy.threads"],
  ] as const)("fails to reload a config with %s, and keeps running", async ([line, cause]) => {
    const outcome = await guest.run(reloadWith(line)).catch(errorText);
    await guest.run(`sed -i '/^${line}$/d' ${CONFIG}; systemctl is-active patina`);
    expect(outcome).toContain("Job for patina.service failed");
    expect(await guest.run("journalctl -b -u patina -o cat")).toContain(cause);
  });

  test("serves and accepts writes after a power failure, on the example socket unit", async () => {
    await guest.run(`
      cp /usr/share/doc/patina/docs/examples/patina.socket /etc/systemd/system/
      systemctl enable --no-reload patina.socket
      sync`);
    expect((await putHostname("unsynced.test")).status).toBe(200);
    await guest.cutPower();
    await guest.boot();
    await untilServing();
    await eventually(
      "a write succeeds",
      async () => (await putHostname("new.test")).status === 200,
    );
    await untilServing("new.test");
    expect(await guest.run("systemctl show --value -p NRestarts patina")).toBe("0\n");
    expect(await guest.run("journalctl -b -u patina")).toContain(
      "service manager's socket for http",
    );
  });

  test("has a unit that systemd rates as well sandboxed", async () => {
    // The threshold is ten times systemd's exposure score. A unit without sandboxing scores 96.
    const command = "systemd-analyze security --offline=true --threshold=20 patina.service";
    expect(await guest.run(command)).toContain("Overall exposure level");
  });

  test("runs an agent, which stops when the package is removed and leaves its data", async () => {
    await guest.run(`
      systemctl stop patina.socket patina
      ${manualCommand("sudo systemctl enable --now patina-agent")}`);
    expect((await callApi("/v1/hostnames/app.test")).status).toBe(200);
    await guest.run(`
      dpkg --remove patina
      if pgrep -u patina; then exit 1; fi
      test ! -e /usr/lib/patina
      ls ${CONFIG} /var/lib/patina/patina.db`);
  });

  test("has no lintian errors", async () => {
    const { stdout } = await run("lintian", ["--allow-root", "--fail-on=none", deb]);
    expect(stdout.split("\n").filter((line) => line.startsWith("E:"))).toEqual([]);
  });
});

async function createGuest(): Promise<Guest> {
  const subject = ["-subj", "/CN=app.test", "-addext", "subjectAltName=DNS:app.test"];
  const key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout app.key".split(" ");
  await run("openssl", ["req", "-x509", ...key, ...subject, "-out", "app.pem"], { cwd: folder });
  const [client = ""] = PEERS["quic-go"].executables;
  return await Guest.create({
    ports: [80, 8081],
    files: {
      [join("/srv", manualCommand("sudo apt install").split(" ").at(-1) ?? "")]: { copyOf: deb },
      "/srv/newer.deb": { copyOf: await buildNewerPackage(deb, folder) },
      "/srv/app.json": appDocuments(),
      "/srv/app.pem": { copyOf: join(folder, "app.pem") },
      "/srv/app.key": { copyOf: join(folder, "app.key") },
      "/srv/app.pl": { copyOf: join(import.meta.dirname, "app.pl") },
      [client]: { copyOf: client },
      "/etc/systemd/system/patina.service.d/slow.conf": SLOW_HOST,
      "/etc/systemd/system/patina-agent.service.d/slow.conf": SLOW_HOST,
      ...enabledUnit("app.service", "[Service]\nExecStart=perl /srv/app.pl\n"),
      // The API listens only on loopback, which QEMU cannot forward to.
      ...enabledUnit("api.socket", `[Socket]\nListenStream=${GUEST_ADDRESS}:8081\nFreeBind=true\n`),
      "/etc/systemd/system/api.service":
        "[Service]\nExecStart=/lib/systemd/systemd-socket-proxyd 127.0.0.1:8081\n",
    },
  });
}

/** Returns a script that adds a line to `[proxy]` and reloads. */
function reloadWith(line: string): string {
  return `sed -i '/^\\[proxy\\]$/a ${line}' ${CONFIG}; ${manualCommand("sudo systemctl reload")}`;
}

/**
 * Runs a script that replaces the edge process, and sends requests and API calls until the old process has
 * exited. Asserts that none fails and no process runs out of memory. Returns a summary for the log.
 */
async function replaceUnderTraffic(script: string): Promise<string> {
  const outcomes = new Set<string>();
  let calls = 0;
  let samples: string;
  let isFinished = false;
  const repeat = async (name: string, call: (n: number) => Promise<TestResponse>) => {
    for (let n = 0; !isFinished; n++) {
      const describeResponse = ({ status, text }: TestResponse) => (status === 200 ? "ok" : text);
      outcomes.add(`${name}: ${await call(n).then(describeResponse, errorText)}`);
      calls++;
      await sleep(4_000);
    }
  };
  const loops = [
    repeat("request", (n) => request(`/large/${n}`)),
    repeat("read", (n) => callApi(n % 10 === 0 ? "/v1/fleet" : "/v1/hostnames/app.test")),
    repeat("write", (n) => putHostname(`load-${n % 5}.test`)),
  ];
  try {
    samples = await guest.run(`
      while grep '^anon ' ${CGROUP}/memory.stat; do sleep 0.3; done >/run/samples &
      trap "kill $!" EXIT
      ${script}
      timeout 120 sh -c 'while [ -e /proc/${await edgePid()} ]; do sleep 1; done'
      cat /run/samples`);
  } finally {
    isFinished = true;
    await Promise.all(loops);
  }
  const seen = [...outcomes].toSorted();
  expect(seen, seen.join("; ")).toEqual(["read: ok", "request: ok", "write: ok"]);
  expect(await guest.run(`cat ${CGROUP}/memory.events`)).toMatch(/^oom_kill 0$/m);
  const sizes = [...samples.matchAll(/^anon (\d+)$/gm)].map(([, bytes]) => Number(bytes));
  return `${calls} calls, and a peak of ${Math.round(Math.max(...sizes) / 2 ** 20)} MiB of anonymous memory`;
}

/** Requests more bytes than the cache can store, and checks that it stores and evicts them. */
async function fillCache(): Promise<void> {
  const { config } = JSON.parse(
    await guest.run("cat /var/lib/patina/state/effective-config.json"),
  ) as {
    config: { cache: { bytes_max: number } };
  };
  const count = Math.ceil((1.2 * config.cache.bytes_max) / LARGE_BYTES);
  await untilServing();
  await guest.run(
    `curl -sf -H 'Host: app.test' 'http://127.0.0.1/large/fill-[1-${count}]' >/dev/null`,
  );
  const statusOf = async (n: number) => (await request(`/large/fill-${n}`)).headers["cache-status"];
  const statuses = [];
  for (let n = count; n > 0; n -= Math.ceil(count / 20)) statuses.push(await statusOf(n));
  expect(statuses).toContainEqual(expect.stringContaining("hit"));
  expect(statuses).toContainEqual(expect.stringContaining("miss"));
}

function request(path: string, host = "app.test"): Promise<TestResponse> {
  return send(guest.port(80), path, { headers: { host }, ...PATIENT });
}

function callApi(path: string): Promise<TestResponse> {
  return send(guest.port(8081), path, { headers: apiHeaders, ...PATIENT });
}

function putHostname(name: string): Promise<TestResponse> {
  const body = JSON.stringify({ app: "app", service: "web" });
  return send(guest.port(8081), `/v1/hostnames/${name}`, {
    method: "PUT",
    body,
    headers: apiHeaders,
    ...PATIENT,
  });
}

async function untilServing(host = "app.test"): Promise<void> {
  await guest.run("systemctl is-system-running --wait || true; systemctl is-active patina");
  await eventually(`${host} is served`, async () => (await request("/", host)).text === "hello");
}

async function untilLogged(path: string): Promise<void> {
  await eventually(`${path} is in the access log`, async () => {
    await request(path);
    return (await guest.run("cat /var/log/patina/access.log || true")).includes(path);
  });
}

/** Polls slowly, because each attempt uses the guest's only CPU. */
function eventually(what: string, check: () => Promise<boolean>): Promise<void> {
  return until(what, async () => (await check()) || (await sleep(2_000, false)), GUEST_LIMIT_MS);
}

function mainPid(): Promise<string> {
  return guest.run("systemctl show --value -p MainPID patina");
}

/** Returns the PID of the active edge process, which the supervisor reports to systemd. */
async function edgePid(): Promise<string> {
  return /\d+/.exec(await guest.run("systemctl show --value -p StatusText patina"))?.[0] ?? "";
}

/** Returns the PID of the standby that was started after the active edge process, or "". */
async function standbyPid(): Promise<string> {
  const log = await guest.run("journalctl -b -u patina -o cat");
  const since = log.slice(log.lastIndexOf('"event":"edge-ready"'));
  return [...since.matchAll(/"event":"standby".*"pid":(\d+)/g)].at(-1)?.[1] ?? "";
}
