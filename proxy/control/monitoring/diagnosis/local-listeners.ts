/** Finds this host's TCP listeners and their processes in /proc, without connecting to them. */
import { open, opendir, readdir, readFile, readlink } from "node:fs/promises";
import { SocketAddress } from "node:net";

/** Returns the loopback address on which a process of this host listens on a TCP port, or null. */
export async function findLoopbackListener(port: number): Promise<string | null> {
  const sockets = await listenersOn(port);
  return ["127.0.0.1", "::1"].find((address) => sockets.has(address)) ?? null;
}

/** Returns the name and PID of the process that listens on a local address, or null if /proc hides it. */
export async function findListeningProcess({
  host,
  port,
}: {
  readonly host: string;
  readonly port: number;
}): Promise<string | null> {
  const sockets = await listenersOn(port);
  const bindings = host.includes(":") ? [host, "::"] : [host, `::ffff:${host}`, "0.0.0.0", "::"];
  const socket = bindings.map((one) => sockets.get(one)).find(Boolean);
  if (socket === undefined) return null;
  const pids = (await readdir("/proc")).map(Number).filter(Boolean);
  for (const pid of pids.toReversed()) {
    // The process may have exited, or may belong to another user.
    const name = await nameIfOwner(pid, socket).catch(() => null);
    if (name !== null) return `${name} (PID ${pid})`;
  }
  return null;
}

async function nameIfOwner(pid: number, socket: string): Promise<string | null> {
  for await (const { name } of await opendir(`/proc/${pid}/fd`)) {
    if (Number(name) > DESCRIPTOR_MAX) break;
    if ((await readlink(`/proc/${pid}/fd/${name}`).catch(() => null)) === socket)
      return (await readFile(`/proc/${pid}/comm`, "utf8")).replaceAll(/[^ -~]/g, "");
  }
  return null;
}

/** Maps each address with a listener on the port to the link target of its file descriptor. */
async function listenersOn(port: number): Promise<Map<string, string>> {
  const tables = await Promise.all(TABLES.map((path) => readListeners(path, port)));
  return new Map(tables.flat());
}

async function readListeners(path: string, port: number): Promise<[string, string][]> {
  // A host without IPv6 lacks one table, and a sandbox can hide both.
  await using file = await open(path).catch(() => null);
  if (file === null) return [];
  const found: [string, string][] = [];
  for await (const line of file.readLines()) {
    const [slot, local = "", , state, ...rest] = line.trim().split(/ +/);
    if (slot === "sl") continue;
    // Linux lists the listeners first, so the edge's many connections are not read.
    if (state !== LISTEN) break;
    const [hex = "", hexPort = ""] = local.split(":");
    if (Number.parseInt(hexPort, 16) === port) found.push([addressOf(hex), `socket:[${rest[5]}]`]);
  }
  return found;
}

/** The addresses are little-endian 32-bit words on both x64 and arm64. */
function addressOf(hex: string): string {
  const bytes = Buffer.from(hex, "hex").swap32();
  if (bytes.length === 4) return bytes.join(".");
  const address = bytes.toString("hex").replaceAll(/.{4}(?!$)/g, "$&:");
  return new SocketAddress({ address, family: "ipv6" }).address;
}

const LISTEN = "0A";
/** Servers open their listeners early, so the descriptors of their many connections are not read. */
const DESCRIPTOR_MAX = 256;
const TABLES = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];
