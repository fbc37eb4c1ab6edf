import {
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { inspect } from "node:util";
import { describe, expect, test } from "vitest";
import { withCode } from "#base/errors.ts";
import { createLogger, type Logger } from "#base/logger.ts";
import { readFormerIps } from "#proxy/control/hosts/addresses/former-addresses.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { HostRegistry } from "#proxy/control/hosts/enrollment/signer/host-registry.ts";
import { TokenStore } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import {
  currentSigners,
  type RenewalSource,
} from "#proxy/control/hosts/enrollment/host/renewal.ts";
import { readKnownMembers } from "#proxy/control/hosts/discovery/known-members.ts";
import { readListedMembers } from "#proxy/control/hosts/enrollment/host/renewed-files.ts";
import { VersionsFile } from "#proxy/control/apps/purges/versions-file.ts";
import { ContainerRecords } from "#proxy/control/sources/docker/container-records.ts";
import { ApiTokens } from "#proxy/control/apps/tokens/api-tokens.ts";
import { MemberDirectory } from "#proxy/control/hosts/uplink/agent/member-directory.ts";
import { retentionNowMs } from "#proxy/control/retention-clock.ts";
import { HistoryFile } from "#proxy/table-builder/history/history-file.ts";
import { HistoryLog } from "#proxy/table-builder/history/history-log.ts";
import { readQuarantine } from "#proxy/table-builder/quarantine/quarantine-file.ts";
import { DeletedApps } from "#proxy/usage/deleted-apps.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { readStall } from "#watchdog/stall-files.ts";
import { Alerts } from "#watchdog/supervisor/driver/alerts.ts";
import { readStartup } from "#watchdog/supervisor/startup-file.ts";
import { readRecordedBridges } from "#proxy/relay/host/host-network.ts";
import { claimStateFolder, recordedBuild } from "#watchdog/supervisor/state-folder.ts";
import { installedBuild } from "#watchdog/supervisor/supervisor-build.ts";
import type { AlertRules } from "#watchdog/supervisor/supervisor-config.ts";
import { readUpgradeReport } from "#watchdog/supervisor/upgrade-files.ts";

type Reader = (directory: string, log: Logger) => unknown;

/** The reader's result or error, and the last event that it has logged. */
interface Outcome {
  readonly value?: unknown;
  readonly error?: unknown;
  readonly event?: string | undefined;
}

const [HOST, TOKEN] = ["a".repeat(40), "b".repeat(12)];
const SIGNER_FAILS = { error: expect.stringMatching(/^SIGNER_STATE/) };
const TOKENS_FAIL = { error: expect.stringMatching(/^TOKEN_FILE/), event: "api-tokens-unreadable" };

const FILES: readonly [name: string, read: Reader, ifDamaged: Outcome][] = [
  ["tokens", listTokens, TOKENS_FAIL],
  ["tokens-protected", listProtectedTokens, TOKENS_FAIL],
  ["tokens-metrics", listTokens, TOKENS_FAIL],
  ["tokens-deletions", listProtectedTokens, TOKENS_FAIL],
  ["tokens-creators", listProtectedTokens, TOKENS_FAIL],
  ["secure.json", (at) => new CaDirectory(at).secureDefaults(), SIGNER_FAILS],
  ["defaults.json", (at) => new CaDirectory(at).inheritedKeys(), SIGNER_FAILS],
  [`hosts/${HOST}.json`, (at) => new HostRegistry(at).find(HOST), SIGNER_FAILS],
  ["removals/1.json", (at) => new HostRegistry(at).isRemoved(HOST), SIGNER_FAILS],
  [`tokens/${TOKEN}.json`, (at) => new TokenStore(at).find(TOKEN), SIGNER_FAILS],
  [
    "deleted.json",
    expireUsage,
    { error: expect.stringContaining("deleted.json has an unknown format") },
  ],
  ["alerts.json", openAlerts, { value: ["alerts.json.damaged"], event: "alerts-file-damaged" }],
  [
    "docker.json",
    (at) => new ContainerRecords(join(at, "docker.json")).loadWarning,
    { value: expect.stringContaining("docker.json.damaged") },
  ],
  [
    "history.json",
    (at, log) => new HistoryFile(join(at, "history.json"), new HistoryLog(), log).stop(),
    { event: "history-not-loaded" },
  ],
  ["quarantine.json", openQuarantine, { value: NO_QUARANTINE, event: "damaged" }],
  ["held-changesets.json", openQuarantine, { value: NO_QUARANTINE, event: "damaged" }],
  [
    "stalls/1.json",
    (at) => readStall(at, "1"),
    { value: { ok: false, error: expect.stringMatching(/^the content/) } },
  ],
  ["members.json", (at) => readListedMembers(join(at, "client.pem")), { value: [] }],
  [
    "known-members.json",
    (at) => readKnownMembers(join(at, "known-members.json")),
    { error: expect.stringContaining("known-members.json is damaged") },
  ],
  ["uplink-members.json", listUplinkMembers, { value: ["192.0.2.1:8787"] }],
  ["signers.json", listSigners, { value: ["192.0.2.1:8790"] }],
  ["bridges.json", readRecordedBridges, { value: [] }],
  ["former-addresses.json", readFormerIps, { value: [] }],
  ["app-versions.json", (at) => new VersionsFile(at).read(), { value: new Map() }],
  ["startup.json", (at) => claimStateFolder(at) ?? readStartup(at), { value: null }],
  ["clock.json", retentionNowMs, { value: expect.any(Number) }],
  ["upgrade.json", readUpgradeReport, { value: null }],
  [
    "supervisor.json",
    (at) => claimStateFolder(at) ?? recordedBuild(at, process.pid)?.hash,
    { value: installedBuild().hash },
  ],
];

describe.each([
  ["is empty", ""],
  ["is truncated", '{"format":1,"'],
  ["contains null", "null"],
  ["contains a list of null", "[null]"],
])("a state file that %s", (_condition, text) => {
  test.each(FILES)("is handled by the damage policy of %s", async (name, read, expected) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-state-"));
    const path = join(directory.path, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
    expect(await outcomeOf(read, directory.path)).toEqual(expected);
  });
});

/** Valid contents of the files whose damage has the same result as their absence. Each contains `IP`. */
const IP = "192.0.2.99";
const VALID_CONTENTS: Readonly<Record<string, (lock: string) => unknown>> = {
  "members.json": () => [`${IP}:8787`],
  "uplink-members.json": () => [{ address: `${IP}:8787`, isNear: true }],
  "signers.json": () => [`${IP}:8790`],
  "bridges.json": () => [{ name: "apps", network: `${IP}/32` }],
  "former-addresses.json": () => [IP],
  "app-versions.json": () => ({ shop: [IP] }),
  "startup.json": () => ({ supervisor: process.pid, text: IP, elapsedMs: 1 }),
  "upgrade.json": () => ({ outcome: "failed", reason: IP, pid: 1 }),
  "supervisor.json": (owner) => ({ owner, version: "1", hash: IP }),
};

test.each(Object.entries(VALID_CONTENTS))("a valid %s is read", async (name, contentsOf) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-state-"));
  claimStateFolder(directory.path);
  const lock = readFileSync(join(directory.path, "supervisor.lock"), "utf8");
  writeFileSync(join(directory.path, name), JSON.stringify(contentsOf(lock)));
  const [, read] = FILES.find(([one]) => one === name)!;
  const { value } = await outcomeOf(read, directory.path);
  expect(inspect(value, { depth: null })).toContain(IP);
});

async function outcomeOf(read: Reader, directory: string): Promise<Outcome> {
  let event: string | undefined;
  const write = (line: string) => (event = (JSON.parse(line) as Outcome).event);
  const log = createLogger({ level: "warn", write, nowMs: () => 0 });
  try {
    return { value: await read(directory, log), event };
  } catch (error) {
    const { code, message } = withCode(error);
    return { error: `${code}: ${message}`, event };
  }
}

async function listTokens(directory: string, log: Logger) {
  return (await ApiTokens.open(join(directory, "tokens"), log)).list();
}

function listProtectedTokens(directory: string, log: Logger) {
  writeFileSync(join(directory, "tokens"), "[]");
  return listTokens(directory, log);
}

function expireUsage(directory: string) {
  const options = { retentionMs: 1, absentOf: () => Promise.resolve([]), nowMs: () => 0 };
  return new DeletedApps(directory, options).expiredOf([]);
}

function openAlerts(stateFolder: string, log: Logger) {
  const rules = { webhook: null } as AlertRules;
  void new Alerts({ logs: { 2: log, 3: log }, stateFolder, hostName: "edge", rules });
  return readdirSync(stateFolder);
}

function openQuarantine(directory: string, log: Logger) {
  return readQuarantine(directory, (file) => log.error("damaged", file));
}

function listSigners(directory: string) {
  const uplink = { cert_file: join(directory, "client.pem") };
  return currentSigners({ uplink, renewal: { signers: ["192.0.2.1:8790"] } } as RenewalSource);
}

async function listUplinkMembers(stateFolder: string, log: Logger) {
  let addresses: string[] = [];
  const config = { cert_file: join(stateFolder, "client.pem"), members: ["192.0.2.1:8787"] };
  const directory = new MemberDirectory({
    config,
    stateFolder,
    log,
    onMembers(all) {
      addresses = all.map(({ address }) => address);
    },
  } as ConstructorParameters<typeof MemberDirectory>[0]);
  await directory.start();
  await directory.stop();
  return addresses;
}
