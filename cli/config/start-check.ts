/**
 * Finds every problem that would prevent an edge or a replica from starting, using the same code as
 * startup. The check writes nothing. If a process is already running with the same config, its
 * ports and locks are not reported as conflicts.
 */
import { X509Certificate } from "node:crypto";
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { isIP } from "node:net";
import { dirname } from "node:path";
import { errorText, PatinaError, withCode } from "#base/errors.ts";
import { type Expiring, ExpiryLog } from "#model/conditions/expiry-log.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { createLogger, type Logger } from "#base/logger.ts";
import { isStandardOutput } from "#base/standard-output.ts";
import type { GlobalConfig } from "#proxy/config/global-section.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { bindDns } from "#proxy/dns/dns-sockets.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { gatewayCertificatesOf } from "#proxy/listeners/listener-options.ts";
import { TlsCertificates } from "#proxy/tls/tls-certificates.ts";
import {
  effectiveConfigFile,
  globalListenOf,
  listenOf,
  readEffectiveConfig,
} from "#proxy/process/effective-config.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import {
  aboutGlobalReplica,
  globalReplicaConfig,
} from "#proxy/process/replicas/global-replica-config.ts";
import { hostShortage } from "#proxy/listeners/host-limits.ts";
import { readSchemaFiles, readSchemaPaths } from "#proxy/process/replicas/schema-sources.ts";
import { assertRelayCertificate } from "#proxy/relay/relay-peers.ts";
import { watchGatewayTls, watchMachineTls } from "#proxy/tls/reloading-tls.ts";
import { resolveBootstrap } from "#replica/bootstrap.ts";
import { checkDatabase, assertNotLocked } from "#replica/database/database-check.ts";
import { isStaleSocket } from "#replica/admin/admin-server.ts";
import { ApiCertificate } from "#replica/api/server/api-certificate.ts";
import { isWildcard } from "#replica/driver/advertised-host.ts";
import { certificateProblems } from "#replica/driver/certificates/certificate-check.ts";
import { expiriesOf } from "#replica/driver/certificates/certificate-watch.ts";
import {
  transportCertificates,
  unreadableFiles,
} from "#replica/driver/certificates/transport-certificates.ts";
import { tryBind } from "#replica/driver/quic/udp-socket.ts";
import type { ActorId } from "#replica/types.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { tryAddresses } from "#watchdog/supervisor/held-sockets.ts";
import { runningSupervisor } from "#watchdog/supervisor/state-folder.ts";
import { readEdgeKeys } from "#proxy/certificates/edge-keys.ts";
import { edgeKeyError } from "#proxy/certificates/errors.ts";
import type { CertificatesConfig } from "#proxy/config/certificates-section.ts";
import { type DatabaseGroups, databaseGroupsOf } from "./database-group.ts";
import { permissionWarnings } from "./file-warnings.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { isWorldReadable } from "./readable-secrets.ts";

export interface StartFindings {
  /** Errors that would abort startup, in the order in which startup would hit them. */
  readonly problems: readonly PatinaError[];
  /** Problems that would not prevent startup. */
  readonly warnings: readonly string[];
  readonly running: Running | null;
}

interface Start {
  readonly config: PatinaConfig;
  readonly mode: Mode;
  readonly stateFolder: string;
}

/** Runs all startup checks, continuing after failures. */
export async function checkStart(start: Start): Promise<StartFindings> {
  return await new StartCheck(start, findRunningProcess(start)).run();
}

class StartCheck {
  readonly #start: Start;
  readonly #running: Running | null;
  readonly #problems: PatinaError[] = [];
  readonly #warnings: string[] = [];
  readonly #log: Logger;
  #hasUnusableGossipCertificates = false;

  constructor(start: Start, running: Running | null) {
    this.#running = running;
    // If a process is running, check for its mode, because an agent cannot be upgraded to an edge.
    this.#start = { ...start, mode: this.#running?.mode ?? start.mode };
    this.#log = createLogger({
      level: "warn",
      nowMs: () => Date.now(),
      write: (line) => this.#warnings.push(textOf(line)),
    });
  }

  async run(): Promise<StartFindings> {
    const { config, mode, stateFolder } = this.#start;
    let groups: DatabaseGroups = {};
    await this.#attempt(() => {
      groups = databaseGroupsOf(config, mode);
    });
    this.#problems.push(...folderProblems(config, { "watchdog.state_folder": stateFolder }));
    this.#problems.push(...(await addressProblems(this.#start, this.#running)));
    if (mode === "edge") await this.#checkListeners(config.proxy);
    await this.#attempt(() => this.#warnings.push(...checkEdgeKeyFile(config.certificates, mode)));
    await this.#checkReplica();
    if (!this.#hasUnusableGossipCertificates)
      await this.#attempt(() => assertRelayCertificate(config));
    await this.#checkAdminSocket();
    await this.#checkSigner();
    await this.#checkDns();
    if (mode === "edge" && config.global !== undefined) await this.#checkGlobal(config.global);
    const shortage = hostShortage(config, mode);
    if (shortage !== null) this.#warnings.push(shortage);
    this.#warnings.push(...permissionWarnings({ config, stateFolder, ...groups }));
    return { problems: this.#problems, warnings: this.#warnings, running: this.#running };
  }

  async #checkReplica(): Promise<void> {
    const { config } = this.#start;
    const actorId = await this.#checkDatabase(config);
    await this.#checkGossip(config.gossip, actorId);
    const { tls } = config.api;
    if (tls === undefined) return;
    await this.#attempt(() => {
      this.#expires(new ApiCertificate(tls, this.#log).expiry);
    });
  }

  /** Runs the replica checks on the global replica, and then checks the gateway's certificates. */
  async #checkGlobal(global: GlobalConfig): Promise<void> {
    const { stateFolder } = this.#start;
    const config = globalReplicaConfig(this.#start.config, stateFolder);
    const running =
      this.#running?.config.global === undefined
        ? null
        : { ...this.#running, config: globalReplicaConfig(this.#running.config, stateFolder) };
    const check = new StartCheck({ ...this.#start, config }, running);
    check.#problems.push(...folderProblems(config));
    await check.#checkReplica();
    for (const { code, message } of check.#problems) {
      this.#problems.push(new PatinaError(code, aboutGlobalReplica(message)));
    }
    this.#warnings.push(...check.#warnings.map(aboutGlobalReplica));
    // The gateway uses the gossip certificate files, whose problems have already been reported.
    if (check.#hasUnusableGossipCertificates) return;
    await this.#attempt(() => gatewayCertificatesOf(global));
    await this.#attempt(() => watchGatewayTls(global.gossip.tls, this.#log).close());
  }

  async #checkListeners(proxy: PatinaConfig["proxy"]): Promise<void> {
    const { access_log, tls, upstream_tls } = proxy;
    const isFile = access_log !== undefined && !isStandardOutput(access_log);
    const reason = isFile ? writeProblem(access_log) : null;
    if (reason !== null) {
      this.#problems.push(unwritable("CONFIG_INVALID", "proxy.access_log", reason));
    }
    for (const files of tls.certificates) {
      await this.#attempt(() => {
        for (const { expiresAtMs, lifetimeMs, warnings } of new TlsCertificates([files], "TLSv1.2")
          .all) {
          this.#expires({ file: files.cert_file, expiresAtMs, lifetimeMs });
          this.#warnings.push(...warnings.map((warning) => `${files.cert_file}: ${warning}`));
        }
      });
    }
    await this.#attempt(() => watchMachineTls(upstream_tls, this.#log).close());
  }

  /**
   * Checks the database and the schema files. Returns the database's actor ID, or null if it is
   * unknown.
   */
  async #checkDatabase({ db, gossip }: PatinaConfig): Promise<ActorId | null> {
    const { path, schema_paths } = db;
    const reason = existsSync(dirname(path)) ? writeProblem(path) : null;
    if (reason !== null) this.#problems.push(unwritable("STORE_FULL", "db.path", reason));
    if (this.#running?.config.db.path !== path) await this.#attempt(() => assertNotLocked(path));
    const readable: string[] = [];
    for (const one of schema_paths) {
      await this.#attempt(() => {
        const files = readSchemaPaths([one], "db.schema_paths");
        if (files.length === 0)
          this.#warnings.push(`db.schema_paths: ${one} contains no .sql files`);
        readable.push(one);
      });
    }
    const files = readSchemaFiles(readable);
    const { actorId, problems, warnings } = checkDatabase({
      path,
      files,
      clusterId: gossip.cluster_id,
      extensionPath: crsqlitePath(),
      deadlinePath: sqlDeadlinePath(),
    });
    this.#problems.push(...problems);
    this.#warnings.push(...warnings);
    return actorId;
  }

  async #checkGossip(gossip: PatinaConfig["gossip"], actorId: ActorId | null): Promise<void> {
    if (gossip.standalone) return;
    if (gossip.tls?.verify_actor === true && !existsSync(this.#start.config.db.path)) {
      const text =
        "gossip.tls.verify_actor: certificates must contain the actor ID, but the database" +
        " does not exist yet; run patina actor init to create it and print the ID";
      this.#rejectGossipCertificates([new PatinaError("TRANSPORT_TLS", text)]);
    }
    const unreadable = unreadableFiles(gossip);
    this.#rejectGossipCertificates(unreadable);
    if (unreadable.length === 0 && !gossip.plaintext) {
      const read = transportCertificates(gossip);
      const certificates = gossip.tls?.verify_actor === true ? { ...read, actorId } : read;
      const unusable = certificateProblems(certificates).map(({ code, message }) => {
        return new PatinaError(code, `gossip.tls: ${message}`);
      });
      this.#rejectGossipCertificates(unusable);
      const expiries = unusable.length > 0 ? [] : expiriesOf(gossip, certificates);
      for (const expiry of expiries) this.#expires(expiry);
      if (unusable.length === 0) this.#warnings.push(...addressWarnings(gossip, certificates));
    }
    const current = this.#running?.config.gossip;
    const held = current === undefined || current.standalone ? [] : [splitHostPort(current.addr)];
    const { host, port } = avoidingOwnPorts(splitHostPort(gossip.addr), held);
    // A running host waits for a missing address, which must not prevent its reloads.
    if (held.length === 0 || current?.addr !== gossip.addr)
      await this.#attempt(() => tryBind(joinHostPort(host, port)));
    await resolveBootstrap(gossip.bootstrap, gossip.external_addr ?? gossip.addr, this.#log);
  }

  #rejectGossipCertificates(problems: readonly PatinaError[]): void {
    this.#problems.push(...problems);
    this.#hasUnusableGossipCertificates ||= problems.length > 0;
  }

  /**
   * Checks the admin socket only if `admin.path` is set. The default socket is optional at startup.
   */
  async #checkAdminSocket(): Promise<void> {
    const { path } = this.#start.config.admin;
    if (path === undefined || this.#running?.config.admin.path === path) return;
    await this.#attempt(() => isStaleSocket(path));
  }

  /** A signer that cannot start does not abort startup, so its problems are warnings. */
  async #checkSigner(): Promise<void> {
    const { signer } = this.#start.config;
    if (signer === undefined) return;
    await new CaDirectory(signer.ca_dir).all().catch((error: unknown) => {
      this.#warnings.push(errorText(error));
    });
    if (this.#running?.config.signer?.addr === signer.addr) return;
    const taken = await tryAddresses([{ name: "signer", ...splitHostPort(signer.addr) }]);
    this.#warnings.push(...taken.map(({ message }) => message));
  }

  /** A DNS address that cannot be bound fails an upgrade, and leaves a new process without DNS. */
  async #checkDns(): Promise<void> {
    const inUse = [this.#running?.config.dns?.addr ?? []].flat();
    for (const address of [this.#start.config.dns?.addr ?? []].flat()) {
      if (inUse.includes(address)) continue;
      await this.#attempt(async () => (await bindDns(address, inUse.length > 0)).close());
    }
  }

  async #attempt(work: () => unknown): Promise<void> {
    try {
      await work();
    } catch (error) {
      this.#problems.push(withCode(error));
    }
  }

  #expires(expiry: Expiring): void {
    new ExpiryLog(this.#log, "the certificate has expired").check(expiry, Date.now());
  }
}

/** A running process that uses the same state directory. See `EffectiveConfig`. */
interface Running {
  /** PID of the supervisor. */
  readonly pid: number;
  readonly config: PatinaConfig;
  readonly mode: Mode;
  readonly inherited: readonly string[];
}

/** Returns the supervisor that uses the state directory, or null if there is none or it cannot be read. */
export function findRunningProcess({ stateFolder, config, mode }: Start): Running | null {
  const codeOf = (error: unknown): string | undefined => (error as NodeJS.ErrnoException).code;
  let pid: number | null;
  try {
    pid = runningSupervisor(stateFolder);
  } catch (error) {
    // An unreadable state directory is reported by a separate check.
    if (codeOf(error) === "ENOTDIR" || codeOf(error) === "EACCES") return null;
    throw error;
  }
  if (pid === null) return null;
  try {
    const inForce = readEffectiveConfig(effectiveConfigFile(stateFolder));
    return { pid, config: inForce.config, mode: inForce.mode, inherited: inForce.inherited ?? [] };
  } catch (error) {
    // The process belongs to another user, or has not written its config yet.
    if (codeOf(error) !== "EACCES" && codeOf(error) !== "ENOENT") throw error;
    return { pid, config, mode, inherited: [] };
  }
}

/** Returns an error for each directory that startup would fail to create or write to. */
function folderProblems(config: PatinaConfig, others: Record<string, string> = {}): PatinaError[] {
  const { path, subscriptions_path } = config.db;
  const places = { ...others, "db.path": dirname(path) };
  return Object.entries({ ...places, "db.subscriptions_path": subscriptions_path }).flatMap(
    ([key, folder]) => {
      const reason = folder === undefined ? null : mkdirProblem(folder);
      // Write access to the database itself is checked later.
      if (reason === null || (key === "db.path" && existsSync(dirname(path)))) return [];
      return [unwritable("CONFIG_INVALID", key, reason)];
    },
  );
}

function unwritable(code: string, key: string, reason: string): PatinaError {
  return new PatinaError(code, `${key} cannot be written: ${reason}`);
}

/**
 * Returns the reason why a directory and its parents cannot be created or written to, or null if
 * they can.
 */
function mkdirProblem(folder: string): string | null {
  if (!existsSync(folder) && dirname(folder) !== folder) return mkdirProblem(dirname(folder));
  return statSync(folder).isDirectory() ? writeProblem(folder) : `${folder} is not a directory`;
}

/**
 * Returns the reason why `path` cannot be written, or null if it can. If `path` does not exist,
 * checks its parent directory.
 */
function writeProblem(path: string): string | null {
  const there = existsSync(path) ? path : dirname(path);
  try {
    const isFolder = statSync(there).isDirectory();
    accessSync(there, constants.W_OK | (isFolder ? constants.X_OK : 0));
    return null;
  } catch (error) {
    return errorText(error);
  }
}

async function addressProblems(
  { config, mode }: Start,
  running: Running | null,
): Promise<PatinaError[]> {
  const listenedOn = (one: PatinaConfig): ReturnType<typeof listenOf> => {
    const { addr } = one.telemetry.prometheus;
    // The default metrics port is optional at startup, so only a configured one is checked.
    const metrics = addr === undefined ? [] : [{ name: "metrics", ...splitHostPort(addr) }];
    return [...listenOf(one, mode), ...metrics, ...globalListenOf(one, mode)];
  };
  const current = running === null ? [] : listenedOn(running.config);
  const taken = new Set(current.map(({ host, port }) => `${host} ${port}`));
  // Only a restart moves the supervisor's listeners, so their old sockets are closed first.
  const held = running === null ? [] : listenOf(running.config, mode);
  const free = listenedOn(config)
    .filter(({ host, port }) => !taken.has(`${host} ${port}`))
    .map((one) => {
      const isSame = ({ name }: typeof one): boolean => name === one.name;
      // A reload moves the other listeners, each of which replaces only its own socket.
      return avoidingOwnPorts(one, held.some(isSame) ? held : current.filter(isSame));
    });
  return (await tryAddresses(free)).map(({ message, exitCode }) => {
    const code = exitCode === EXIT.portInUse ? "LISTEN_FAILED" : "CONFIG_INVALID";
    return new PatinaError(code, message);
  });
}

/**
 * Replaces the port with 0 if one of the running process's addresses occupies it, so that a bind tests
 * only the host.
 */
function avoidingOwnPorts<Address extends ReturnType<typeof splitHostPort>>(
  address: Address,
  held: readonly ReturnType<typeof splitHostPort>[],
): Address {
  const isOccupied = held.some(
    ({ host, port }) =>
      port === address.port &&
      (host === address.host || isWildcard(host) || isWildcard(address.host)),
  );
  return isOccupied ? { ...address, port: 0 } : address;
}

/** Returns a warning if peers would reject the gossip certificate, because it lacks this host's address. */
function addressWarnings(
  gossip: PatinaConfig["gossip"],
  { server, checksServers }: ReturnType<typeof transportCertificates>,
): string[] {
  const { host } = splitHostPort(gossip.external_addr ?? gossip.addr);
  if (!checksServers || isIP(host) === 0 || isWildcard(host)) return [];
  if (new X509Certificate(server.certificatePem).checkIP(host) !== undefined) return [];
  return [
    `gossip.tls.cert_file does not name ${host}, so peers will reject this host; if its address has changed,` +
      " repeat its patina join or patina init, or issue a new certificate",
  ];
}

/** Converts a JSON log line to a human-readable warning. */
function textOf(line: string): string {
  const { event, msg, file } = JSON.parse(line) as { event: string; msg: string; file?: string };
  if (event === "bootstrap-unresolved") return `gossip.bootstrap: ${msg}`;
  return file === undefined || msg.includes(file) ? msg : `${file}: ${msg}`;
}

/**
 * Checks that a host has the half of the edge key that its role needs, and returns warnings. Throws
 * `CERTIFICATE_EDGE_KEY` if the host cannot use the file.
 */
function checkEdgeKeyFile({ edge_key_file: file }: CertificatesConfig, mode: Mode): string[] {
  if (file === undefined) return [];
  const isPrivate = readEdgeKeys(file).map(({ privateKey }) => privateKey !== null);
  if (mode === "edge" && isPrivate.includes(false)) {
    throw edgeKeyError(`${file} contains a public key, but an edge needs the private edge key`);
  }
  if (!isPrivate.includes(true)) return [];
  if (mode !== "edge")
    return [`${file} is the private edge key; a worker host needs only the .pub file`];
  const advice = "every user on this host can read the edge key; restrict it with chmod o=";
  return isWorldReadable(file) ? [`${file}: ${advice}`] : [];
}
