/**
 * Measures the idle memory of an edge from `patina init` and of an agent that has joined it, for the
 * checkout and an earlier release at the same time. Both run the bundle that their packages contain.
 */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "#tests/support/request-fixture.ts";
import { treeMemoryKiB } from "../proxy/process-tree.ts";
import type { Sample } from "../support/measure.ts";
import { SECURE_BASELINE, SECURE_TARGETS } from "./footprint-table.ts";

interface HostPlan {
  readonly bundle: string;
  readonly directory: string;
  readonly siteCount: number;
}

/** `bundles` has the directories of the builds `SECURE_BASELINE` and "checkout". */
export async function measureSecureHosts(
  bundles: ReadonlyMap<string, string>,
  siteCount: number,
): Promise<Sample> {
  await using stack = new AsyncDisposableStack();
  const { path } = stack.use(fs.mkdtempDisposableSync(join(tmpdir(), "patina-secure-")));
  const hosts = new Map<string, SecureHost>();
  for (const [build, bundle] of bundles) {
    const create = (role: string): SecureHost => {
      const host = new SecureHost(role, { bundle, siteCount, directory: join(path, build, role) });
      hosts.set(`idle secure ${role}, ${build}`, host);
      return stack.use(host);
    };
    const edge = create("edge");
    const listeners = await addressFlags("signer.addr", "proxy.http", "proxy.tls.addr");
    // The edge must not contact a public CA.
    const ca = `--set=acme.directory=https://127.0.0.1:${(await freePorts(1))[0]}/directory`;
    // The baseline needs `--secure` for the setup that the checkout creates by default.
    const mode = build === SECURE_BASELINE ? ["--secure"] : [];
    await edge.start("run", ["init", ...mode, ca, ...listeners]);
    const output = await edge.call("join-token", "create", "--role=worker");
    const token = /patina1_\S+/.exec(output)?.[0] ?? output;
    await create("agent").start("agent", ["join", token, "--wait=1m"]);
  }
  await sleep(SETTLE_MS);
  const sample = Object.fromEntries(hosts.entries().map(([name, host]) => [name, host.memoryMiB]));
  for (const host of Object.keys(SECURE_TARGETS)) {
    sample[`${host}, checkout / ${SECURE_BASELINE}`] =
      (sample[`${host}, checkout`] ?? NaN) / (sample[`${host}, ${SECURE_BASELINE}`] ?? NaN);
  }
  return sample;
}

class SecureHost {
  readonly #name: string;
  readonly #plan: HostPlan;
  readonly #node: string;
  readonly #cli: string;
  readonly #options: { readonly cwd: string; readonly env: NodeJS.ProcessEnv };
  #child: ReturnType<typeof spawn> | undefined;
  #closed: Promise<unknown> | undefined;
  #log = "";

  constructor(name: string, plan: HostPlan) {
    const { bundle, directory } = plan;
    this.#name = name;
    this.#plan = plan;
    this.#cli = join(bundle, "cli", "cli.js");
    this.#options = { cwd: directory, env: { HOME: directory, PATH: "/usr/bin:/bin" } };
    // PSS would divide the pages of a shared Node among the hosts.
    this.#node = join(directory, "node");
    fs.cpSync(process.execPath, this.#node);
  }

  get memoryMiB(): number {
    this.#requireRunning();
    return treeMemoryKiB(this.#child?.pid ?? 0) / 1024;
  }

  async call(...args: string[]): Promise<string> {
    return (await promisify(execFile)(this.#node, [this.#cli, ...args], this.#options)).stdout;
  }

  async start(command: "run" | "agent", setup: readonly string[]): Promise<void> {
    const listeners = await addressFlags("gossip.addr", "api.addr");
    await this.call(...setup, `--name=${this.#name}`, "--addr=127.0.0.1", ...listeners);
    for (const port of await freePorts(this.#plan.siteCount)) {
      const sites = [{ hostnames: `site-${port}.test`, backends: `localhost:${port}`, tls: "off" }];
      const file = join(this.#plan.directory, "sites", `${port}.yaml`);
      fs.writeFileSync(file, JSON.stringify({ sites }));
    }
    this.#child = spawn(this.#node, [this.#cli, command], {
      ...this.#options,
      stdio: ["ignore", "ignore", "pipe"],
    });
    this.#closed = once(this.#child, "close");
    this.#child.stderr?.on("data", (bytes: Buffer) => (this.#log += bytes.toString()));
    await until(`the ${this.#name} is ready`, () => {
      this.#requireRunning();
      return this.#log.includes("edge-ready");
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#child?.kill("SIGTERM");
    await this.#closed;
  }

  #requireRunning(): void {
    if (this.#child?.exitCode !== null || this.#child.signalCode !== null)
      throw new Error(`the ${this.#name} has exited:\n${this.#log}`);
  }
}

async function addressFlags(...keys: string[]): Promise<string[]> {
  const ports = await freePorts(keys.length);
  return keys.map((key, at) => `--set=${key}=127.0.0.1:${ports[at]}`);
}

/** Long enough for the standby to start, and for every thread to free the garbage of its startup. */
const SETTLE_MS = 45_000;
