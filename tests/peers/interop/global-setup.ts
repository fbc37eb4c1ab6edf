/**
 * Finds or builds the third-party clients and servers before the interop tests start, and lists the
 * missing ones after they finish. In CI, a missing program fails the run.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { TestProject } from "vitest/node";
import { errorText } from "#base/errors.ts";
import { cacheFolder } from "#scripts/setup/paths.js";
import { isInstalled } from "../http2/real-clients.ts";
import { findPeerProblem, type PeerName } from "../../support/peer-catalog.ts";
import { ARE_PEERS_REQUIRED } from "../../support/peer-tests.ts";
import type { Peer, Peers } from "./peers.ts";

/** Runs once, as Vitest's global setup. */
export async function setup(project: TestProject): Promise<() => void> {
  const peers: Peers = {
    ...(await findGoPeers()),
    curl: fromCatalog("curl"),
    nghttp: fromCatalog("nghttp2", "nghttp"),
    h2load: fromCatalog("nghttp2", "h2load"),
    nghttpd: fromCatalog("nghttp2", "nghttpd"),
    nginx: fromCatalog("nginx"),
    chromium: fromCatalog("chromium"),
  };
  project.provide("peers", peers);
  const problems = Object.entries(peers).flatMap(([name, peer]) =>
    "missing" in peer ? [`${name}: ${peer.missing}`] : [],
  );
  if (ARE_PEERS_REQUIRED && problems.length > 0) throw new Error(problems.join("\n"));
  return () => {
    for (const problem of problems) print(`Skipped the tests that need ${problem}`);
  };
}

function fromCatalog(name: PeerName, executable: string = name): Peer {
  const missing = findPeerProblem(name);
  return missing === null ? { path: executable } : { missing };
}

/** Returns grpc-go's interop programs, h2spec and our own peer, at the versions that go.mod pins. */
async function findGoPeers(): Promise<
  Pick<Peers, "grpc-go client" | "grpc-go server" | "h2spec" | "go-peer">
> {
  const interop = "google.golang.org/grpc/interop";
  const sources = readdirSync(GO_MODULE).toSorted();
  return {
    "grpc-go client": await findOrBuildGo("grpc-interop-client", `${interop}/client`, ["go.mod"]),
    "grpc-go server": await findOrBuildGo("grpc-interop-server", `${interop}/server`, ["go.mod"]),
    h2spec: await findOrBuildGo("h2spec", "github.com/summerwind/h2spec/cmd/h2spec", ["go.mod"]),
    "go-peer": await findOrBuildGo("go-peer", ".", sources),
  };
}

/** Builds a Go package unless the cache has a build from the same `inputs`. */
async function findOrBuildGo(
  name: string,
  goPackage: string,
  inputs: readonly string[],
): Promise<Peer> {
  const hash = createHash("sha256");
  for (const file of inputs) hash.update(readFileSync(join(GO_MODULE, file)));
  const path = join(cacheFolder(), "interop", `${name}-${hash.digest("hex").slice(0, 12)}`);
  if (existsSync(path)) return { path };
  if (!isInstalled("go")) return GO_MISSING;
  print(`Building ${name} into the cache directory. This can take a few minutes, once.`);
  const go = (...args: string[]) => promisify(execFile)("go", args, { cwd: GO_MODULE });
  try {
    await go("mod", "download");
  } catch (error) {
    // An old Go or an unreachable module proxy is a reason to skip. A compile error is not.
    return { missing: `it needs Go 1.27 or later and a Go module proxy: ${errorText(error)}` };
  }
  await go("build", "-o", path, goPackage);
  return { path };
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

const GO_MODULE = join(import.meta.dirname, "go-peer");
const GO_MISSING = {
  missing: "Go is needed to build it; install Go 1.27 or later from https://go.dev/dl/",
};
