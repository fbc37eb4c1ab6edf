/**
 * Measures what users do every day, with an installed package and the config from `patina init`.
 *
 * `--only` selects parts. The benchmark builds the checkout's release and installs its archive, which has the
 * same files as the Debian package. `--install npm` uses the npm package instead, `--release DIRECTORY` an
 * existing release, and `--patina FILE` an executable that is already installed.
 */
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import {
  buildRelease,
  environmentIn,
  type Install,
  installRelease,
} from "../footprint/installs.ts";
import { findRivals } from "../proxy/installed.ts";
import type { Bench, BenchContext } from "../support/measure.ts";
import { selectNames } from "../support/name-flags.ts";
import { commands } from "./commands.ts";
import { memory } from "./memory.ts";
import type { Part } from "./part.ts";
import { sites } from "./sites.ts";
import { traffic } from "./traffic.ts";

const PARTS = { sites, traffic, commands, memory } satisfies Record<string, Part>;

export const bench: Bench = {
  about:
    "idle cost, edits, traffic, commands and memory with the defaults, next to HAProxy and Caddy",
  defaultRuns: 1,
  figures: [],
  figuresFor: (flags) => selectParts(flags).flatMap(({ figures }) => figures),
  async *run(context) {
    const parts = selectParts(context.flags);
    findRivals(["haproxy", "caddy"], context.note);
    const install = await prepareInstall(context);
    for (;;) {
      const sample = {};
      for (const part of parts) Object.assign(sample, await part.measure(context, install));
      yield sample;
    }
  },
};

function selectParts(flags: BenchContext["flags"]): Part[] {
  const names = Object.keys(PARTS) as (keyof typeof PARTS)[];
  return selectNames(flags, "only", names).map((name) => PARTS[name]);
}

async function prepareInstall({ flags, stack }: BenchContext): Promise<Install> {
  const { path } = stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-everyday-")));
  const command = flags.get("patina");
  if (command !== undefined)
    return { name: "Patina", command: resolve(command), env: environmentIn(path) };
  const kind = flags.get("install") ?? "archive";
  if (kind !== "archive" && kind !== "npm") throw new Error("--install must be archive or npm");
  return installRelease(kind, flags.get("release") ?? (await buildRelease()), path);
}
