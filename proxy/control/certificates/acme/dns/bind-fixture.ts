/**
 * Runs BIND on loopback as the primary server of some zones. It accepts signed updates of TXT records, and also
 * acts as a resolver, whose empty root zone keeps all queries on this host.
 * Tests that call `startBind` must have the option `needs("bind")`.
 */
import { execFileSync, spawn } from "node:child_process";
import { Resolver } from "node:dns/promises";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "#tests/support/request-fixture.ts";
import type { DnsProviderConfig } from "#proxy/config/acme-section.ts";

export interface Bind {
  /** The server's address and port. Pass it to `startPebble` as `dnsServer`. */
  readonly address: string;
  /** An entry of `acme.dns_providers` for all zones. */
  readonly provider: DnsProviderConfig & { readonly secret_file: string };
  /** Returns the TXT values of a name. */
  txt(name: string): Promise<string[]>;
  stop(): Promise<void>;
}

/**
 * `zones` has the lines of each zone's file, such as `* A 127.0.0.1`. The SOA and NS records are added, and
 * name this server. The zones in `readOnly` reject updates, and the others accept those of the type `updatable`.
 */
export async function startBind(
  zones: Readonly<Record<string, readonly string[]>>,
  {
    readOnly = [],
    updatable = "TXT",
  }: { readonly readOnly?: readonly string[]; readonly updatable?: string } = {},
): Promise<Bind> {
  const [port] = await freePorts(1);
  const address = `127.0.0.1:${port}`;
  const directory = mkdtempSync(join(tmpdir(), "patina-bind-"));
  const write = (name: string, text: string): string => {
    writeFileSync(join(directory, name), `${text}\n`, { mode: 0o600 });
    return join(directory, name);
  };
  mkdirSync(join(directory, "run"));
  const keyFile = write("tsig.key", execFileSync("tsig-keygen", ["patina"], { encoding: "utf8" }));
  const statements = Object.entries(zones).map(([zone, lines]) => {
    const file = write(`${zone}.zone`, [...ZONE_HEAD, ...lines].join("\n"));
    const policy = readOnly.includes(zone)
      ? ""
      : `update-policy { grant patina zonesub ${updatable}; };`;
    return `zone "${zone}" { type primary; file "${file}"; ${policy} };`;
  });
  const options = `options {
    directory "${join(directory, "run")}"; pid-file none; session-keyfile none;
    listen-on port ${port} { 127.0.0.1; }; listen-on-v6 { none; };
    recursion yes; notify no; check-names primary ignore; dnssec-validation no;
  };`;
  const root = `zone "." { type primary; file "${write("root.zone", ZONE_HEAD.join("\n"))}"; };`;
  const config = [options, "controls { };", root, `include "${keyFile}";`, ...statements].join(
    "\n",
  );
  const child = spawn("named", ["-g", "-4", "-n", "1", "-c", write("named.conf", config)], {
    stdio: ["ignore", "ignore", "pipe"],
  });
  const exit = once(child, "exit");
  let output = "";
  child.stderr.on("data", (chunk) => (output += String(chunk)));
  const stop = async (): Promise<void> => {
    child.kill("SIGKILL");
    await exit;
    rmSync(directory, { recursive: true, force: true });
  };
  await until("BIND is running", () => / running$/m.test(output)).catch(async (cause: unknown) => {
    await stop();
    throw new Error(`BIND did not start:\n${output}`, { cause });
  });
  return {
    address,
    provider: {
      provider: "rfc2136",
      zones: Object.keys(zones),
      server: address,
      secret_file: keyFile,
    },
    async txt(name) {
      const resolver = new Resolver();
      resolver.setServers([address]);
      const records = await resolver.resolveTxt(name).catch((error: NodeJS.ErrnoException) => {
        if (error.code === "ENODATA" || error.code === "ENOTFOUND") return [];
        throw error;
      });
      return records.flat().toSorted();
    },
    stop,
  };
}

const ZONE_HEAD = [
  "$TTL 3600",
  "@ SOA ns hostmaster 1 3600 600 86400 3600",
  "@ NS ns",
  "ns A 127.0.0.1",
];
