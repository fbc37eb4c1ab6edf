/** Creates minimal Debian 12 root directories with debootstrap, which needs root and the network. */
import { execFile } from "node:child_process";
import { existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { withLock } from "#scripts/setup/lock.js";
import { printWaiting } from "#scripts/setup/packages.js";
import { cacheFolder } from "#scripts/setup/paths.js";
import { sha256 } from "#scripts/setup/stamps.js";

/**
 * Returns a root directory with the essential packages and `packages`. It is cached, because creating it
 * takes a minute or two, so the caller must not change it.
 */
export async function ensureDebianRoot(packages: readonly string[] = []): Promise<string> {
  const list = packages.toSorted().join(",");
  const root = join(cacheFolder(), "debian", `bookworm-${sha256(list).slice(0, 12)}`);
  mkdirSync(dirname(root), { recursive: true });
  await withLock(`${root}.lock`, printWaiting, async () => {
    if (existsSync(root)) return;
    const partial = `${root}.partial`;
    rmSync(partial, { recursive: true, force: true });
    const flags = ["--variant=minbase", ...(list === "" ? [] : [`--include=${list}`])];
    // In a private namespace, an interrupted run leaves no mounts in the directory.
    const command = ["--mount", "debootstrap", ...flags, "bookworm", partial];
    await promisify(execFile)("unshare", command);
    rmSync(join(partial, "var/cache/apt/archives"), { recursive: true });
    mkdirSync(join(partial, "var/cache/apt/archives/partial"), { recursive: true });
    renameSync(partial, root);
  });
  return root;
}
