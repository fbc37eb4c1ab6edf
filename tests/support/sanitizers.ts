/**
 * Builds the native addons with AddressSanitizer and UndefinedBehaviorSanitizer, and runs Node with them.
 *
 * The sanitizers write their reports to files, and any report fails the run. An exit code would not be
 * enough, because a supervisor restarts a crashed edge, and many tests ignore how a child process exits.
 */
import { createHash } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { isAbsolute, join } from "node:path";
import { runForeground } from "#scripts/setup/child.js";
import { runCommand } from "#scripts/setup/command.js";
import { ensureBuilt } from "#scripts/setup/crsqlite.js";
import { buildHttp3Addon } from "#scripts/setup/http3-addon.js";
import { builtHttp3AddonPath, builtSocketsAddonPath } from "#scripts/setup/paths.js";
import { buildSocketsAddon } from "#scripts/setup/sockets-addon.js";
import { findTools } from "#scripts/setup/tools.js";

export interface SanitizedOptions {
  /** Also sanitizes the HTTP/3 addon, whose first build takes about a minute. */
  readonly needsHttp3: boolean;
}

/**
 * Runs Node with `args` and the sanitized addons, which its threads and child processes also use. Prints all
 * sanitizer reports. Returns 1 if there are any, and otherwise Node's exit code. Throws if an addon cannot be
 * built or loaded.
 */
export async function runSanitized(
  args: readonly string[],
  { needsHttp3 }: SanitizedOptions,
): Promise<number> {
  const runtime = await findRuntime();
  const addons = {
    PATINA_SOCKETS_ADDON: await ensureSanitized(builtSocketsAddonPath(), buildSocketsAddon),
    ...(needsHttp3 && {
      PATINA_HTTP3_ADDON: await ensureSanitized(builtHttp3AddonPath(), buildHttp3Addon),
    }),
  };
  const directory = mkdtempSync(join(tmpdir(), "patina-sanitizers-"));
  const reporting = `abort_on_error=1:log_path=${join(directory, "report")}`;
  const env = {
    ...process.env,
    ...addons,
    // Node is not instrumented, so the sanitizer's allocator must be loaded before it starts.
    LD_PRELOAD: runtime,
    // Node does not free its memory at exit, which LeakSanitizer would report.
    ASAN_OPTIONS: `${reporting}:detect_leaks=0`,
    UBSAN_OPTIONS: `${reporting}:print_stacktrace=1`,
    PATINA_POISON_BUFFERS: "1",
  };
  try {
    for (const addon of Object.values(addons)) await requireLoadable(addon, env);
    const { code } = await runForeground(process.execPath, args, { env });
    return readdirSync(directory).length > 0 ? 1 : (code ?? 1);
  } finally {
    for (const name of readdirSync(directory)) {
      process.stderr.write(
        `FAILED: sanitizer ${name}\n${readFileSync(join(directory, name), "utf8")}\n`,
      );
    }
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Returns the path of AddressSanitizer's shared library. */
async function findRuntime(): Promise<string> {
  const { cc } = findTools({ what: "sanitizing the addons", tools: ["cc"], wayOut: null });
  const { stdout } = await runCommand(cc, ["-print-file-name=libasan.so"]);
  if (isAbsolute(stdout)) return stdout.trim();
  throw new Error("GCC cannot find libasan.so, which the sanitizers need");
}

/** Builds the sanitized variant of the addon at `built`, unless it is cached, and returns its path. */
async function ensureSanitized(built: string, build: typeof buildSocketsAddon): Promise<string> {
  const library = built.replace(/\.so$/, `${VARIANT.suffix}.so`);
  await ensureBuilt(library, (output) =>
    build({ nodePath: process.execPath, output, variant: VARIANT }),
  );
  return library;
}

/** Throws unless the addon loads. An edge would only log a warning, and serve without the addon. */
async function requireLoadable(addon: string, env: NodeJS.ProcessEnv): Promise<void> {
  const script = "process.dlopen({ exports: {} }, process.argv[1])";
  const { isOk, output } = await runCommand(process.execPath, ["-e", script, addon], { env });
  if (!isOk) throw new Error(`cannot load ${addon}:\n${output}`);
}

const FLAGS = [
  "-O1",
  "-g",
  "-fno-omit-frame-pointer",
  "-fsanitize=address,undefined",
  "-fno-sanitize-recover=all",
  // GCC's shared libubsan ignores `log_path` when libasan is loaded, because both export the function that
  // sets it. A private copy calls its own.
  "-static-libubsan",
  "-Wl,--exclude-libs,ALL",
];

/**
 * The suffix changes with the flags, so that a stale build is not reused. It must not end in a hash, or an
 * edge would replace the path with the usual build's (see `proxy/process/current-libraries.ts`).
 */
const VARIANT = {
  suffix: `-${createHash("sha256").update(FLAGS.join(" ")).digest("hex").slice(0, 8)}-sanitized`,
  flags: FLAGS,
};
