/**
 * Boots a minimal Debian 12 in QEMU, with systemd as process 1. The guest cannot open connections to the
 * host or beyond, except through `tap`. The host reaches it through forwarded ports on 127.0.0.1, one of
 * which has a root shell.
 *
 *     await using guest = await Guest.create({ ports: [80] });
 *     await guest.boot();
 *     await guest.run("systemctl start example");
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, globSync, mkdirSync, mkdtempSync, readFileSync } from "node:fs";
import { rmSync, symlinkSync, writeFileSync } from "node:fs";
import { type AddressInfo, connect, createServer } from "node:net";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import { quote } from "#scripts/packing/arm64-tools.js";
import { ensureDebianRoot } from "../../support/debian-root.ts";
import { until } from "../../support/request-fixture.ts";

const run = promisify(execFile);

/** The contents of a file, a file on the host to copy, or the target of a symbolic link. */
type GuestFile = string | { readonly copyOf: string } | { readonly linkTo: string };

export interface GuestOptions {
  /** Debian packages, in addition to `BASE_PACKAGES`. */
  readonly packages?: readonly string[];
  /** Files to add to the disk, by absolute path. */
  readonly files?: Readonly<Record<string, GuestFile>>;
  /** TCP ports to forward to `GUEST_ADDRESS`. */
  readonly ports?: readonly number[];
  /** A TAP device on the host, which becomes a second network interface with the MAC address `TAP_MAC`. */
  readonly tap?: string;
  readonly cpus?: number;
  readonly memoryMib?: number;
}

/** The address that QEMU's user-mode network expects the guest to have. */
export const GUEST_ADDRESS = "10.0.2.15";
export const TAP_MAC = "52:54:00:00:00:02";
/** Timeout for a boot or another slow step. Emulated code is about thirty times slower. */
export const GUEST_LIMIT_MS = 900_000;

export class Guest implements AsyncDisposable {
  readonly #folder: string;
  readonly #args: readonly string[];
  /** Ports on the host, by port in the guest. */
  readonly #ports: ReadonlyMap<number, number>;
  #qemu: { readonly child: ChildProcess; readonly exited: Promise<unknown> } | null = null;

  private constructor(folder: string, args: readonly string[], ports: ReadonlyMap<number, number>) {
    this.#folder = folder;
    this.#args = args;
    this.#ports = ports;
  }

  /** Returns the cached root directory with these packages. Creating it needs the network. */
  static ensureRoot(packages: readonly string[]): Promise<string> {
    return ensureDebianRoot([...BASE_PACKAGES, ...packages]);
  }

  /** Creates the disk, which needs root. */
  static async create(options: GuestOptions = {}): Promise<Guest> {
    const { packages = [], files = {}, ports = [], tap, cpus = 1, memoryMib = 2048 } = options;
    const root = await Guest.ensureRoot(packages);
    const folder = mkdtempSync(join(dirname(root), "guest-"));
    const disk = join(folder, "disk.img");
    try {
      await writeDisk(disk, root, { ...BASE_FILES, ...files });
    } catch (error) {
      rmSync(folder, { recursive: true });
      throw error;
    }
    const hostPorts = await findFreePorts([SHELL_PORT, ...ports]);
    const forwards = [...hostPorts].map(([port, host]) => `hostfwd=tcp:127.0.0.1:${host}-:${port}`);
    const bootFile = (name: string): string => globSync(join(root, "boot", `${name}-*`))[0] ?? name;
    const args = [
      // With several emulator threads, Node crashes in the guest.
      ["-accel", "tcg,thread=single", "-cpu", "Westmere", "-smp", `${cpus}`, "-m", `${memoryMib}`],
      // While the guest is busy, its clock advances 1 ns per instruction. Its timeouts therefore do not
      // depend on the speed or load of the host.
      ["-icount", "shift=0,sleep=on"],
      ["-nodefaults", "-display", "none", "-no-reboot", "-serial", `file:${folder}/console.log`],
      ["-nic", ["user", "model=virtio-net-pci", "restrict=on", ...forwards].join(",")],
      tap === undefined
        ? []
        : ["-nic", `tap,model=virtio-net-pci,mac=${TAP_MAC},ifname=${tap},script=no,downscript=no`],
      ["-kernel", bootFile("vmlinuz"), "-initrd", bootFile("initrd.img")],
      [
        "-append",
        "root=/dev/vda rw console=ttyS0 quiet mitigations=off cryptomgr.notests init_on_alloc=0",
      ],
      // The host does not lose power, so it need not flush what the guest has written.
      ["-drive", `file=${disk},format=raw,if=virtio,cache=unsafe`],
    ].flat();
    return new Guest(folder, args, hostPorts);
  }

  /** Starts the guest, and waits until it accepts commands. Its services may still be starting. */
  async boot(): Promise<void> {
    const log = join(this.#folder, "console.log");
    writeFileSync(log, "");
    const child = spawn("qemu-system-x86_64", this.#args, { stdio: ["ignore", 2, 2] });
    await once(child, "spawn");
    this.#qemu = { child, exited: once(child, "exit") };
    const hasBooted = (): boolean => {
      const output = readFileSync(log, "utf8");
      if (child.exitCode !== null) throw new Error(`QEMU exited during the boot:\n${output}`);
      return output.includes(BOOTED);
    };
    await until("the guest has booted", hasBooted, GUEST_LIMIT_MS);
  }

  /** Runs a shell script as root and returns its output. Throws if it fails. */
  async run(script: string): Promise<string> {
    const socket = connect(this.port(SHELL_PORT), "127.0.0.1");
    socket.write(`bash -ec ${quote(script)} </dev/null 2>&1; echo " $?"; exit\n`);
    const reply = await text(socket);
    if (reply.endsWith(" 0\n")) return reply.slice(0, -" 0\n".length);
    throw new Error(`the script failed: ${script}\n${reply}`);
  }

  /** Returns a command prefix that runs a program in the guest, with the caller's stdin and stdout. */
  launcher(): string[] {
    const open = `exec 3<>/dev/tcp/127.0.0.1/${this.port(SHELL_PORT)}`;
    return ["bash", "-ec", `${open}; echo "exec \${*@Q}" >&3; cat <&3 & exec cat >&3`, "bash"];
  }

  /** Returns the port on the host's 127.0.0.1 that is forwarded to a port of the guest. */
  port(guestPort: number): number {
    const port = this.#ports.get(guestPort);
    if (port === undefined) throw new Error(`port ${guestPort} is not forwarded`);
    return port;
  }

  /** Shuts the guest down in order, and boots it again. */
  async reboot(): Promise<void> {
    // A timer lets this command finish before its shell is stopped.
    await this.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot");
    await this.#qemu?.exited;
    await this.boot();
  }

  /** Stops the guest immediately. It loses everything that it has not written to its disk. */
  async cutPower(): Promise<void> {
    this.#qemu?.child.kill("SIGKILL");
    await this.#qemu?.exited;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.cutPower();
    rmSync(this.#folder, { recursive: true });
  }
}

async function writeDisk(
  disk: string,
  root: string,
  files: Readonly<Record<string, GuestFile>>,
): Promise<void> {
  const staged = `${disk}.files`;
  await run("cp", ["-al", root, staged]);
  for (const [name, file] of Object.entries(files)) {
    const path = join(staged, name);
    mkdirSync(dirname(path), { recursive: true });
    // An existing file is a hard link into the cached root directory.
    rmSync(path, { force: true });
    if (typeof file === "string") writeFileSync(path, file);
    else if ("copyOf" in file) copyFileSync(file.copyOf, path);
    else symlinkSync(file.linkTo, path);
  }
  await run("mke2fs", ["-q", "-t", "ext4", "-d", staged, disk, "4G"]);
  rmSync(staged, { recursive: true });
}

async function findFreePorts(guestPorts: readonly number[]): Promise<Map<number, number>> {
  await using servers = new AsyncDisposableStack();
  const ports = new Map<number, number>();
  for (const port of guestPorts) {
    const server = servers.use(createServer().listen(0, "127.0.0.1"));
    await once(server, "listening");
    ports.set(port, (server.address() as AddressInfo).port);
  }
  return ports;
}

/** Returns the files of a unit that starts at boot. */
export function enabledUnit(name: string, contents: string): Record<string, GuestFile> {
  return {
    [`${UNITS}/${name}`]: contents,
    [`${UNITS}/multi-user.target.wants/${name}`]: { linkTo: `../${name}` },
  };
}

const BASE_PACKAGES = [
  "curl",
  "linux-image-cloud-amd64",
  "logrotate",
  "procps",
  "sudo",
  "systemd",
  "systemd-sysv",
  "udev",
];
const SHELL_PORT = 2222;
const BOOTED = "guest-has-booted";
const UNITS = "/etc/systemd/system";
/** Units that would only use the guest's slow CPU. */
const MASKED = [
  "cron.service",
  "e2scrub_reap.service",
  "getty.target",
  "ldconfig.service",
  "systemd-journal-catalog-update.service",
  "timers.target",
];
const BASE_FILES: Readonly<Record<string, GuestFile>> = {
  "/etc/hostname": "guest\n",
  "/etc/hosts": "127.0.0.1 localhost guest\n",
  "/etc/systemd/network/guest.network": `[Match]
Type=ether
[Network]
Address=${GUEST_ADDRESS}/24
LinkLocalAddressing=no
IPv6AcceptRA=no
`,
  ...Object.fromEntries(MASKED.map((name) => [`${UNITS}/${name}`, { linkTo: "/dev/null" }])),
  ...enabledUnit("shell.socket", `[Socket]\nListenStream=0.0.0.0:${SHELL_PORT}\nAccept=yes\n`),
  [`${UNITS}/shell@.service`]: `[Service]
ExecStart=-/bin/bash
Environment=HOME=/root
StandardInput=socket
StandardError=journal
`,
  ...enabledUnit(
    "booted.service",
    `[Unit]
Wants=systemd-networkd-wait-online.service
After=systemd-networkd-wait-online.service shell.socket
Before=network-online.target
[Service]
Type=oneshot
ExecStart=/bin/sh -c "echo ${BOOTED} >/dev/ttyS0"
`,
  ),
};
