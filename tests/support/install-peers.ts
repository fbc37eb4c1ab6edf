/**
 * `npm run install:peers`: installs the programs in `peer-catalog.ts`, and skips those that are
 * already there. Debian packages are installed system-wide, with sudo if necessary, and their services
 * are not started. The other programs go into Patina's cache directory. Arguments select programs by name.
 */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { isAbsolute, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { findOnPath } from "#scripts/setup/command.js";
import { type Peer, PEER_DIRECTORY, PEERS, type PeerSource } from "./peer-catalog.ts";

/** Packages that would start a service of the same name. */
const SERVICE_PACKAGES = new Set([
  "bind9",
  "gdnsd",
  "nginx",
  "prometheus",
  "redis-server",
  "unbound",
]);
/** A download can fail briefly, for example while a mirror is being updated. */
const DOWNLOAD_ATTEMPTS = 3;
const RETRY_DELAY_MS = 5_000;

const selected = process.argv.slice(2);
const peers: [string, Peer][] = Object.entries<Peer>(PEERS).filter(([name, { isOnRequest }]) =>
  selected.length === 0 ? isOnRequest !== true : selected.includes(name),
);
if (peers.some(([, { source }]) => source.kind === "apt")) {
  await step("Debian packages", installDebianPackages);
}
for (const [name, { executables, source }] of peers) {
  if (source.kind !== "apt") await step(name, () => installInCache(name, executables, source));
}

/** Runs one step. A failure sets the exit code, and the remaining steps still run. */
async function step(name: string, install: () => Promise<void>): Promise<void> {
  try {
    await install();
  } catch (error) {
    process.stderr.write(`Cannot install ${name}: ${errorText(error)}\n`);
    process.exitCode = 1;
  }
}

async function installDebianPackages(): Promise<void> {
  const pins = peers.flatMap(([, { source }]) =>
    source.kind === "apt" ? Object.entries(source.packages) : [],
  );
  const names = pins.map(([name]) => name);
  requireTool("apt-get", `Install the equivalents of these packages: ${names.join(" ")}`);
  const isPinned = /^VERSION_CODENAME=bookworm$/m.test(readFileSync("/etc/os-release", "utf8"));
  if (!isPinned) print("This is not Debian 12, so the package versions can differ from CI's.");
  const missing = pins
    .map(([name, prefix]) => ({ name, prefix: isPinned ? prefix : "" }))
    .filter(({ name, prefix }) => installedVersion(name)?.startsWith(prefix) !== true);
  if (missing.length > 0) {
    const apt = asRoot("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq");
    const wanted = missing.map(({ name, prefix }) => (prefix === "" ? name : `${name}=${prefix}*`));
    // Without --no-remove, Debian's Docker would replace a developer's docker-ce.
    const install = [...apt, "install", "-y", "--no-install-recommends", "--no-remove", ...wanted];
    await withoutServices(
      missing.map(({ name }) => name),
      () => download([...apt, "update"], install),
    );
  }
  for (const name of names) print(`${name} ${installedVersion(name)}`);
}

/**
 * Runs `install` so that systemd starts none of the new services, now or at boot. Services that
 * existed before are not changed. In a container without an init system, Debian starts none anyway.
 */
async function withoutServices(
  packages: readonly string[],
  install: () => Promise<void>,
): Promise<void> {
  const isNew = (name: string) => installedVersion(name) === null;
  const units = packages.filter((name) => SERVICE_PACKAGES.has(name) && isNew(name));
  if (isNew("postgresql-common")) units.push("postgresql");
  if (isNew("docker.io") && findOnPath("dockerd") === null) units.push("docker", "docker.socket");
  if (isNew("containerd") && findOnPath("containerd") === null) units.push("containerd");
  if (units.length === 0 || !existsSync("/run/systemd/system")) return await install();
  run(asRoot("systemctl", "mask", ...units));
  try {
    await install();
  } finally {
    run(asRoot("systemctl", "unmask", ...units));
  }
  run(asRoot("systemctl", "disable", "--now", ...units));
}

async function installInCache(
  name: string,
  executables: readonly string[],
  source: Exclude<PeerSource, { kind: "apt" }>,
): Promise<void> {
  const prefix = join(PEER_DIRECTORY, `${name}-${source.version}`);
  const bin = join(prefix, "bin");
  // An interrupted installation can leave the executables without their libraries.
  const marker = join(prefix, ".installed");
  if (![marker, ...executables].every((file) => existsSync(resolve(bin, file)))) {
    rmSync(prefix, { recursive: true, force: true });
    await download(...installCommands(name, prefix, source));
    writeFileSync(marker, "");
  }
  mkdirSync(join(PEER_DIRECTORY, "bin"), { recursive: true });
  for (const executable of executables.filter((path) => !isAbsolute(path))) {
    const link = join(PEER_DIRECTORY, "bin", executable);
    rmSync(link, { force: true });
    symlinkSync(join(bin, executable), link);
  }
  print(`${name} ${source.version}`);
}

function installCommands(
  name: string,
  prefix: string,
  source: Exclude<PeerSource, { kind: "apt" }>,
): string[][] {
  const bin = join(prefix, "bin");
  const spec = `${name}==${source.version}`;
  if (source.kind === "conda") {
    requireTool("micromamba", "See https://mamba.readthedocs.io for how to install it.");
    return [["micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", spec]];
  }
  if (source.kind === "pypi") {
    const pip = [join(bin, "pip"), "install", "--quiet", "--no-deps", spec, ...source.dependencies];
    return [["python3", "-m", "venv", prefix], pip];
  }
  requireTool("go", "Install Go 1.27 or later.");
  const install = ["env", `GOBIN=${bin}`, "go", "install"];
  if (source.kind === "go") return [[...install, `${source.module}/cmd/...@${source.version}`]];
  const { directory, commands = [], data } = source;
  const build = [...install, "-C", directory, "-buildvcs=false", ".", ...commands];
  if (data === undefined) return [build];
  // Go's module cache is read-only, and a copy with its permissions could not be deleted.
  const copy = 'cp -rT --no-preserve=mode "$(go list -C "$1" -m -f {{.Dir}} "$2")/$3" "$4"';
  return [build, ["sh", "-c", copy, "sh", directory, data.module, data.path, join(prefix, "data")]];
}

/** Returns the version of a Debian package, or null if it is not installed. */
function installedVersion(name: string): string | null {
  const query = ["--show", "--showformat=${db:Status-Status} ${Version}", name];
  const { stdout } = spawnSync("dpkg-query", query, { encoding: "utf8" });
  return /^installed (.+)$/.exec(stdout)?.[1] ?? null;
}

/** Runs commands that use the network, and starts again from the first if one fails. */
async function download(...commands: readonly (readonly string[])[]): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      for (const command of commands) run(command);
      return;
    } catch (error) {
      if (attempt === DOWNLOAD_ATTEMPTS) throw error;
      print(`${errorText(error)}. Retrying.`);
      await sleep(RETRY_DELAY_MS);
    }
  }
}

function run([program = "", ...args]: readonly string[]): void {
  const line = [program, ...args].join(" ");
  print(`$ ${line}`);
  const { error, status, signal } = spawnSync(program, args, { stdio: "inherit" });
  if (error !== undefined) throw error;
  if (status !== 0) throw new Error(`\`${line}\` exited with ${status ?? signal}`);
}

function asRoot(...command: readonly string[]): readonly string[] {
  return process.getuid?.() === 0 ? command : ["sudo", ...command];
}

function requireTool(name: string, hint: string): void {
  if (findOnPath(name) === null) throw new Error(`${name} is not on the PATH. ${hint}`);
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
