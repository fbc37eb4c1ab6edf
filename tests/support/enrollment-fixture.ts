/**
 * Runs `patina init`, `patina join` and signers (servers that issue host certificates) inside the
 * test process, without replicas. Every host is a temporary directory, and every signer listens on
 * a reserved loopback port.
 */
import { X509Certificate } from "node:crypto";
import { appendFileSync, cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parse, stringify } from "smol-toml";
import { expect } from "vitest";
import { createLogger } from "#base/logger.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { findAdminToken } from "#cli/config/admin-token.ts";
import { loadConfig, setKey } from "#cli/config/config-file.ts";
import { overridesFromFlags } from "#cli/config/overrides.ts";
import { freePorts } from "#cli/demo/ports.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { CensusOptions } from "#proxy/control/hosts/enrollment/signer/census.ts";
import { isKeyOf } from "#proxy/control/hosts/enrollment/host/renewal.ts";
import { SignerServer } from "#proxy/control/hosts/enrollment/signer/signer-server.ts";
import { Signer } from "#proxy/control/hosts/enrollment/signer/signer.ts";
import type { MemberReport, Survey } from "#proxy/control/hosts/removals/member-report.ts";
import { callPatina, type CommandOutcome } from "./command-fixture.ts";
import { send, type TestResponse } from "./request-fixture.ts";

/** Returns flags for `patina init` or `patina join` that move every listener to a reserved port. */
export async function freePortFlags(): Promise<string[]> {
  const keys = ["gossip.addr", "api.addr", "proxy.http", "telemetry.prometheus.addr"];
  keys.push("global.gossip.addr", "global.api.addr", "global.gateway.addr");
  const ports = await freePorts(keys.length);
  return keys.map((key, at) => `--set=${key}=127.0.0.1:${ports[at]}`);
}

export class Platform implements AsyncDisposable {
  /** Log lines of the signers, and of anything else that is given `log`. */
  readonly lines: { level: string; event: string; msg: string }[] = [];
  readonly log = createLogger({
    level: "info",
    nowMs: () => 0,
    write: (line) => this.lines.push(JSON.parse(line)),
  });
  /** Offset that is added to the clock of the certificate signers. */
  clockOffsetMs = 0;
  /** The hosts that the signers' stand-in for a member reports as up, and as owners of objects. */
  readonly running = new Set<string>();
  readonly owners = new Set<string>();
  /** The gossip address of the signers' own replica, if a test needs one. */
  readonly ownBootstrap: string[] = [];
  /** The gossip addresses that the stand-in reports, by host. */
  readonly addresses = new Map<string, string>();
  /** The signed identities in the stand-in's full reports. */
  readonly identities: string[] = [];
  /** The reason why the signers' cluster rejects new restricted hosts. */
  restrictedObstacle: string | null = null;
  readonly #signers = new Map<string, Signer>();
  readonly #directory = mkdtempSync(join(tmpdir(), "patina-join-"));
  readonly #servers = new Map<string, SignerServer>();

  /** Runs `patina init` on the host `first`, and starts its signer. The ACME directory is a closed local port. */
  static async create(...flags: string[]): Promise<Platform> {
    const platform = new Platform();
    const [port, https, closed] = await freePorts(3);
    const place = ["--addr", "127.0.0.1", "--region", "ams", "--name", "first"];
    const set = [
      `--set=signer.addr=127.0.0.1:${port}`,
      `--set=proxy.tls.addr=127.0.0.1:${https}`,
      `--set=acme.directory=https://127.0.0.1:${closed}/directory`,
    ];
    await platform.succeed("first", "init", ...place, ...set, ...flags);
    await platform.startSigner("first");
    return platform;
  }

  /**
   * Like `create`, but leaves the files of a plain cluster of 0.8: no HTTPS, ACME, relay, sites or API token,
   * unless a flag of the form `--set=KEY=VALUE` adds them. The hosts that join get none of these either.
   */
  static async createPlain(...flags: string[]): Promise<Platform> {
    const platform = await Platform.create(...flags);
    for (const path of ["ca/secure.json", "../sites"])
      rmSync(platform.path("first", path), { recursive: true });
    const file = platform.path("first", "../patina.toml");
    const {
      acme: _acme,
      relay: _relay,
      sources: _sources,
      ...config
    } = parse(readFileSync(file, "utf8"));
    Reflect.deleteProperty(config["api"] as object, "authz");
    Reflect.deleteProperty((config["proxy"] ?? {}) as object, "tls");
    const set = flags.flatMap(
      (flag) => /^--set=((?:acme|relay|sources|api\.authz|proxy\.tls)\..*)/s.exec(flag)?.[1] ?? [],
    );
    for (const { key, value } of overridesFromFlags(set)) setKey(config, key.split("."), value);
    writeFileSync(file, stringify(config));
    return platform;
  }

  async run(host: string, ...args: string[]): Promise<CommandOutcome> {
    return await callPatina(["--config", this.path(host, "../patina.toml"), ...args]);
  }

  /** Runs a command that must succeed, and returns its standard output. */
  async succeed(host: string, ...args: string[]): Promise<string> {
    const outcome = await this.run(host, ...args);
    expect(outcome, args.join(" ")).toMatchObject({ code: 0 });
    return outcome.stdout;
  }

  async token(...flags: string[]): Promise<string> {
    const command = await this.succeed("first", "join-token", "create", ...flags);
    return command.trim().replace("patina join ", "");
  }

  /** Creates a token with the command that a message names. */
  async tokenFrom(message: string): Promise<string> {
    const [, flags] = /`patina join-token create ([^`]+)`/.exec(message) ?? [];
    expect(flags, message).toBeDefined();
    return await this.token(...flags!.split(" "));
  }

  /** Gives a host the certificates that it would have after this many days without a renewal. */
  async expire(host: string, days: number): Promise<void> {
    this.clockOffsetMs = -days * DAY_MS;
    await this.succeed(host, "tls", "renew");
    this.clockOffsetMs = 0;
  }

  async join(host: string, token: string, ...flags: string[]): Promise<CommandOutcome> {
    return await this.run(host, "join", token, "--name", host, ...flags);
  }

  /** Joins a host with a new token that has the given flags. */
  async add(host: string, ...tokenFlags: string[]): Promise<void> {
    await this.succeed(host, "join", await this.token(...tokenFlags), "--name", host);
  }

  /** Like `add`, for a host that is started or contacted, and therefore needs reserved ports. */
  async addOnFreePorts(host: string, ...tokenFlags: string[]): Promise<void> {
    const token = await this.token(...tokenFlags);
    const flags = await freePortFlags();
    if (tokenFlags.join().match(/--role[,=]edge/) && this.config("first").acme !== undefined)
      flags.push(`--set=proxy.tls.addr=127.0.0.1:${(await freePorts(1))[0]}`);
    await this.succeed(host, "join", token, "--name", host, ...flags);
  }

  /** Makes a joined host a second signer, as the manual describes. Restarts the first signer. */
  async addSigner(host: string): Promise<void> {
    const addr = `127.0.0.1:${(await freePorts(1))[0]}`;
    const first = this.config("first").signer!.addr;
    cpSync(this.path("first", "ca"), this.path(host, "ca"), { recursive: true });
    const section = `[signer]\naddr = "${addr}"\nca_dir = "patina-data/ca"\nallow_join = true\n`;
    appendFileSync(this.path(host, "../patina.toml"), `${section}peers = ["${first}"]\n`);
    const config = this.read("first", "../patina.toml").replace(
      "[signer]\n",
      `$&peers = ["${addr}"]\n`,
    );
    writeFileSync(this.path("first", "../patina.toml"), config);
    await this.startSigner(host);
    await this.startSigner("first");
  }

  /** Starts a host's signer, or restarts it from its files. */
  async startSigner(host: string, options: { connectionMs?: number } = {}): Promise<void> {
    await this.stopSigner(host);
    const config = this.config(host).signer!;
    const own = {
      region: "ams",
      gossip: { bootstrap: this.ownBootstrap, cluster_id: 7 },
      globalGossip: null,
    };
    const census = () => this.#census();
    const signer = new Signer({
      config,
      own,
      census,
      restrictedObstacle: () => Promise.resolve(this.restrictedObstacle),
      isOwnKey: (pin) => isKeyOf(this.config(host).gossip, pin),
      nowMs: () => Date.now() + this.clockOffsetMs,
    });
    this.#signers.set(host, signer);
    const server = new SignerServer({ config, signer, log: this.log, ...options });
    await server.listen();
    this.#servers.set(host, server);
  }

  signer(host: string): Signer {
    return this.#signers.get(host)!;
  }

  async stopSigner(host: string): Promise<void> {
    await this.#servers.get(host)?.close();
  }

  config(host: string): PatinaConfig {
    return loadConfig({ file: this.path(host, "../patina.toml") }).config;
  }

  /** Returns a host's configured or generated admin token. */
  adminToken(host: string): string | undefined {
    return findAdminToken(this.config(host));
  }

  /** Sends a request with the admin token to the API of a running host. */
  callApi(host: string, method: string, path: string, document?: object): Promise<TestResponse> {
    const config = this.config(host);
    const { port } = splitHostPort([config.api.addr].flat()[0]!);
    const headers = { authorization: `Bearer ${findAdminToken(config)}` };
    return send(port, path, {
      method,
      headers,
      ...(document && { body: JSON.stringify(document) }),
    });
  }

  /** Returns a path in a host's data directory. */
  path(host: string, path: string): string {
    return join(this.#directory, host, "patina-data", path);
  }

  read(host: string, path: string): string {
    return readFileSync(this.path(host, path), "utf8");
  }

  certificate(host: string, path: string): X509Certificate {
    return new X509Certificate(this.read(host, path));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const host of this.#servers.keys()) await this.stopSigner(host);
    rmSync(this.#directory, { recursive: true, force: true });
  }

  #census(): CensusOptions {
    const report = ({ detail }: Survey): Promise<MemberReport> => {
      const row = { kind: "worker", region: "ams", isUp: true };
      return Promise.resolve({
        identity: null,
        isComplete: true,
        gossip: { bootstrap: [] },
        signers: [],
        hosts: [...this.running].map((name) => ({
          name,
          address: this.addresses.get(name) ?? null,
          ...row,
        })),
        owners: [...this.owners],
        identities: detail === "full" ? this.identities : [],
        removals: [],
      });
    };
    const client: CensusOptions["client"] = {
      survey: (_cluster, targets) => Promise.resolve(targets.map(() => null)),
      deliver: () => Promise.resolve(false),
    };
    const seeds = () => Promise.resolve([]);
    return { client, region: "ams", seeds, local: { address: "", report }, signers: [] };
  }
}
