/**
 * Lists the third-party programs ("peers") that tests run Patina against, with their pinned versions.
 * `npm run install:peers` installs them.
 */
import { createHash } from "node:crypto";
import { readFileSync, readdirSync } from "node:fs";
import { basename, delimiter, join } from "node:path";
import { findOnPath } from "#scripts/setup/command.js";
import { cacheFolder } from "#scripts/setup/paths.js";

export type PeerSource =
  /**
   * Debian 12 packages, each with the start of its version. Debian deletes a revision when it
   * publishes a security fix, so a complete version would soon become uninstallable.
   */
  | { readonly kind: "apt"; readonly packages: Readonly<Record<string, string>> }
  /** A Go module whose commands are in `cmd/`. */
  | { readonly kind: "go"; readonly module: string; readonly version: string }
  /** A Go program in this repository. Its go.mod pins the libraries, and `version` is a hash of its files. */
  | ({ readonly kind: "local-go"; readonly directory: string; readonly version: string } & GoExtras)
  /** A PyPI package that has the peer's name, in a virtual environment, with its pinned dependencies. */
  | { readonly kind: "pypi"; readonly version: string; readonly dependencies: readonly string[] }
  /** A conda-forge package that has the peer's name. */
  | { readonly kind: "conda"; readonly version: string };

/** Parts of a local Go program's dependencies that are installed with it. */
interface GoExtras {
  /** Further commands, as package paths. */
  readonly commands?: readonly string[];
  /** A directory of a module, which is copied to `data`, next to `bin`. */
  readonly data?: { readonly module: string; readonly path: string };
}

export interface Peer {
  /** Names to find on the PATH, or absolute paths. */
  readonly executables: readonly string[];
  readonly source: PeerSource;
  /** True for a program that CI does not need. It is installed only if it is named. */
  readonly isOnRequest?: boolean;
}

/** Directory of PostgreSQL's programs, which Debian does not put on the PATH. */
export const POSTGRES_BIN = "/usr/lib/postgresql/15/bin";

/** Directory for the peers that do not come from Debian. Its `bin` has links to their programs. */
export const PEER_DIRECTORY = join(cacheFolder(), "peers");

export const PEERS = {
  aioquic: fromPypi("aioquic", "1.12.0", [
    "certifi==2026.10.19.post1",
    "cffi==2.1.1",
    "cryptography==51.0.1",
    "pycparser==3.13",
    "pylsqpack==1.2.2",
  ]),
  bind: fromApt(["named", "tsig-keygen"], { bind9: "1:9.18." }),
  // Debian replaces Chromium with each upstream release, so it cannot be pinned.
  chromium: fromApt(["chromium"], { chromium: "" }),
  consul: { executables: ["consul"], source: { kind: "conda", version: "1.7.3" } },
  curl: fromApt(["curl"], { curl: "7.88.1-" }),
  debootstrap: fromApt(["debootstrap"], { debootstrap: "1.0." }),
  dig: fromApt(["dig"], { "bind9-dnsutils": "1:9.18." }),
  // The client's path is absolute, because a newer client may reject this engine's API version.
  docker: fromApt(["dockerd", "/usr/bin/docker", "cc"], {
    "docker.io": "20.10.24+",
    gcc: "4:12.",
    "libc6-dev": "2.36-",
  }),
  "docker-compose": {
    executables: ["docker-compose"],
    source: { kind: "conda", version: "5.5.1" },
  },
  etcd: { executables: ["etcd"], source: { kind: "conda", version: "3.4.16" } },
  // Like Chromium, Firefox cannot be pinned.
  firefox: fromApt(["firefox-esr"], { "firefox-esr": "" }),
  "gateway-api": fromLocalGo(
    "gateway-api",
    join(import.meta.dirname, "..", "peers", "kubernetes", "gateway-conformance"),
    {
      commands: ["sigs.k8s.io/gateway-api-conformance-images/echo-basic"],
      data: { module: "sigs.k8s.io/gateway-api", path: "config/crd/standard" },
    },
  ),
  gdnsd: fromApt(["gdnsd"], { gdnsd: "3.8." }),
  gunicorn: fromApt(["gunicorn"], { gunicorn: "20.1.0-" }),
  "kubernetes-helm": { executables: ["helm"], source: { kind: "conda", version: "4.2.0" } },
  "kubernetes-server": {
    executables: ["kube-apiserver", "kube-controller-manager"],
    source: { kind: "conda", version: "1.34.3" },
  },
  lintian: { ...fromApt(["lintian"], { lintian: "2.116." }), isOnRequest: true },
  "minio-server": {
    executables: ["minio"],
    source: { kind: "conda", version: "2025.01.20.14.49.07" },
  },
  "network-tools": fromApt(["ip", "nft"], { iproute2: "6.1.0-", nftables: "1.0.6-" }),
  nghttp2: fromApt(["nghttp", "h2load", "nghttpd"], {
    "nghttp2-client": "1.52.0-",
    "nghttp2-server": "1.52.0-",
  }),
  nginx: fromApt(["nginx"], { nginx: "1.22.1-" }),
  "nss-tools": fromApt(["certutil", "pk12util"], { "libnss3-tools": "2:3." }),
  "oauth2-proxy": { executables: ["oauth2-proxy"], source: { kind: "conda", version: "7.15.1" } },
  "otel-tui": { executables: ["otel-tui"], source: { kind: "conda", version: "0.7.1" } },
  pebble: {
    executables: ["pebble", "pebble-challtestsrv"],
    source: { kind: "go", module: "github.com/letsencrypt/pebble/v2", version: "v2.10.3" },
  },
  postgresql: fromApt([join(POSTGRES_BIN, "postgres")], { "postgresql-15": "15." }),
  prometheus: fromApt(["prometheus", "promtool"], { prometheus: "2.42.0+" }),
  python: fromApt(["python3"], { "python3-venv": "3.11." }),
  qemu: {
    ...fromApt(["qemu-system-x86_64", "mke2fs", "openssl"], {
      e2fsprogs: "1.47.",
      openssl: "3.0.",
      "qemu-system-x86": "1:7.2+",
    }),
    isOnRequest: true,
  },
  "quic-go": fromLocalGo(
    "quic-go",
    join(import.meta.dirname, "..", "peers", "http3", "quic-go-client"),
  ),
  redis: fromApt(["redis-server", "redis-cli", "redis-benchmark"], { "redis-server": "5:7.0." }),
  sqlite3: fromApt(["sqlite3"], { sqlite3: "3.40.1-" }),
  unbound: fromApt(["unbound"], { unbound: "1.17." }),
} as const satisfies Readonly<Record<string, Peer>>;

export type PeerName = keyof typeof PEERS;

/**
 * Returns `path` with the pinned peers in front, so that they override other installed versions. It
 * also appends `/usr/sbin`, where Debian puts servers.
 */
export function pathWithPeers(path = ""): string {
  return [join(PEER_DIRECTORY, "bin"), path, "/usr/sbin"].join(delimiter);
}

/** Returns why a peer cannot be used and how to install it, or null if it can be used. */
export function findPeerProblem(name: PeerName, env = process.env): string | null {
  const { executables, source }: Peer = PEERS[name];
  for (const executable of executables) {
    const path = findOnPath(executable, executable.startsWith("/") ? { PATH: "/" } : env);
    if (path === null) return `${executable} is not installed. ${INSTALL_HINT}`;
    // Pebble reports every version as "dev", but Go records the module's version in the binary.
    if (source.kind !== "go") continue;
    if (!readFileSync(path).includes(`\nmod\t${source.module}\t${source.version}\t`)) {
      return `${path} is not version ${source.version}. ${INSTALL_HINT}`;
    }
  }
  return null;
}

function fromApt(executables: readonly string[], packages: Record<string, string>): Peer {
  return { executables, source: { kind: "apt", packages } };
}

/** The executable is the environment's Python, which does not work through a link. */
function fromPypi(name: string, version: string, dependencies: readonly string[]): Peer {
  const python = join(PEER_DIRECTORY, `${name}-${version}`, "bin", "python");
  return { executables: [python], source: { kind: "pypi", version, dependencies } };
}

function fromLocalGo(name: string, directory: string, extras: GoExtras = {}): Peer {
  const hash = createHash("sha256");
  for (const file of readdirSync(directory).toSorted())
    hash.update(readFileSync(join(directory, file)));
  const version = hash.digest("hex").slice(0, 12);
  const program = join(PEER_DIRECTORY, `${name}-${version}`, "bin", basename(directory));
  return { executables: [program], source: { kind: "local-go", directory, version, ...extras } };
}

const INSTALL_HINT = "Run `npm run install:peers`.";
