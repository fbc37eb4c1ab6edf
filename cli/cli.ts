/**
 * Entry point of the `patina` command, run on the pinned Node version. Each command has its own
 * file in `commands/` and is imported on demand, so `run` does not load the dependencies of `demo`.
 *
 * A user error prints a message and exits with a specific code. It never prints a stack trace.
 */
import { Command, CommanderError } from "commander";
import { PatinaError } from "#base/errors.ts";
import { OWNER_ONLY_UMASK } from "#base/file-permissions.ts";
import { RUNNING_BUILD } from "#base/running-build.ts";
import { usageError } from "./errors.ts";
import { addCertificateCommands } from "./commands/definitions/certificate-commands.ts";
import { addCheckpointCommands } from "./commands/definitions/checkpoint-commands.ts";
import { addCorrosionCommands } from "./commands/definitions/corrosion-commands.ts";
import { addDbCommands } from "./commands/definitions/db-commands.ts";
import { addRequestCommands } from "./commands/definitions/request-commands.ts";
import { addCacheCommands } from "./commands/definitions/cache-commands.ts";
import { addUsageCommand } from "./commands/definitions/usage-commands.ts";
import { addGrantCommands } from "./commands/definitions/grant-commands.ts";
import { addBlockListCommands } from "./commands/definitions/blocklist-commands.ts";
import { addIngressCommands } from "./commands/definitions/ingress-commands.ts";
import { addPasswordCommands } from "./commands/definitions/password-commands.ts";
import { addTokenCommands } from "./commands/definitions/token-commands.ts";
import { warnAboutIgnoredArguments } from "./commands/definitions/ignored-arguments.ts";
import { organizeHelp } from "./commands/definitions/help.ts";
import { remark } from "./terminal/output.ts";
import { addObjectCommands } from "./commands/definitions/object-commands.ts";
import { addPatinaCommands } from "./commands/definitions/patina-commands.ts";
import { addStartCommands } from "./commands/definitions/start-commands.ts";
import { enablePackageCache } from "#scripts/setup/package-cache.js";
import { EXIT_SETUP_FAILED, SetupError } from "#scripts/setup/report.js";
import { serviceUserHint, switchToServiceUser } from "./config/system-host.ts";
import { pathFlag } from "./config/typed-path.ts";
import { addToolingCommands } from "./commands/definitions/tooling-commands.ts";
import { addCertsCommands } from "./commands/definitions/certs-commands.ts";
import { addRelayCommands } from "./commands/definitions/relay-commands.ts";

/**
 * Commands that start with the caller's umask instead of the owner-only umask. `tls` writes
 * certificates for other hosts and programs, and `demo` has no secrets. The others switch to the
 * owner-only umask after they have created the database directory.
 */
const KEEPS_CALLER_UMASK: ReadonlySet<string> = new Set(["tls", "demo", "run", "agent", "actor"]);

/**
 * Commands that reject `--global`. They either act on the whole process or write machines, which
 * exist only in the regional cluster.
 */
const WITHOUT_GLOBAL_FLAG: ReadonlySet<string> = new Set([
  "run",
  "agent",
  "upgrade",
  "check",
  "demo",
  "publish",
  "machines",
  "consul",
  "proxy",
  "init",
  "join",
  "join-token",
  "hosts",
]);

/** Commands that start a host, or check that one would start. */
const NEEDS_NATIVE_COMPONENTS: ReadonlySet<string> = new Set([
  "run",
  "agent",
  "proxy",
  "demo",
  "check",
]);

if (import.meta.main) {
  enablePackageCache();
  process.stdout.on("error", exitOnBrokenPipe);
  const code = await main(process.argv);
  // Do not overwrite an exit code that the command set itself.
  if (code !== 0) process.exitCode = code;
}

/** Runs the command given by `argv` (in the format of `process.argv`) and returns its exit code. */
export async function main(argv: readonly string[]): Promise<number> {
  try {
    // Commander's help command would ignore flags, and the names after the first one.
    const listsAll = argv.includes("--all");
    // Commander would print Patina's version and exit with 0, after which a script stops the old process.
    if (argv.includes("deploy") && argv.includes("--version"))
      throw usageError("to set the new machine's version, use --to-version");
    const isRewritten = argv[2] === "help" && (listsAll || argv.length > 4);
    await program({ listsAll }).parseAsync(
      isRewritten ? [...argv.toSpliced(2, 1), "--help"] : [...argv],
    );
    return 0;
  } catch (error) {
    // Commander has already printed its message. `--help` and `--version` exit with 0.
    if (error instanceof CommanderError && error.exitCode === 0) return 0;
    const { exitCodeOf } = await import("#proxy/process/exit-code-of.ts");
    if (error instanceof CommanderError) {
      const [file] = argv.filter((word) => word.endsWith(".toml"));
      if (error.code === "commander.excessArguments" && file !== undefined) {
        remark(`(to specify a config file, use --config ${file})`);
      }
      return exitCodeOf("USAGE");
    }
    if (error instanceof PatinaError) {
      const message = error.message + (serviceUserHint(error.message) ?? "");
      remark(message.split("\n").map((line) => `patina: ${line}`));
      return exitCodeOf(error.code);
    }
    if (error instanceof SetupError) {
      remark(`patina: ${error.message}`);
      return EXIT_SETUP_FAILED;
    }
    if (!isSystemError(error)) throw error;
    remark(`patina: ${error.message}${serviceUserHint(error.message) ?? hintFor(error.code)}`);
    return exitCodeOf(error.code === "ENOSPC" ? "STORE_FULL" : "USAGE");
  }
}

/** Exits quietly when stdout is closed by its reader, as in `patina routes | head`. */
function exitOnBrokenPipe(error: NodeJS.ErrnoException): void {
  if (error.code !== "EPIPE") throw error;
  // A command that must clean up before it exits listens for SIGTERM.
  if (process.listenerCount("SIGTERM") > 0) process.kill(process.pid, "SIGTERM");
  else process.exit();
}

/** Returns true for a failed system call, such as EACCES, which is a user error and not a bug. */
function isSystemError(error: unknown): error is Error & { readonly code: string } {
  return error instanceof Error && "syscall" in error && "code" in error;
}

function hintFor(code: string): string {
  const isForbidden = code === "EACCES" || code === "EPERM";
  return isForbidden
    ? "; run the command as the owner of that path, or choose a different path"
    : "";
}

/** Builds the Commander program with all of Patina's commands. Its help names them all only with `listsAll`. */
export function program({ listsAll = false } = {}): Command {
  const patina = new Command("patina")
    .description(
      "Patina is an HTTP reverse proxy that routes each request to the nearest available" +
        " machine (backend instance). Every host runs a replica: a SQLite database of apps and" +
        " machines that is kept in sync with the rest of the cluster.",
    )
    .version(RUNNING_BUILD.version, "-V, --version", "print the version")
    .helpOption("-h, --help", "show help")
    // As in Corrosion, these flags may appear before or after the command.
    .option("-c, --config <file>", "config file (default: patina.toml in . or /etc/patina)")
    .option("--api-addr <host:port>", "address of the replica's HTTP API (default: api.addr)")
    .option("--api-ca <file>", "connect to the API over HTTPS, and trust this CA")
    .option("--db-path <file>", "path to the database (default: db.path)")
    .option("--admin-path <socket>", "path to the admin socket (default: admin.path)")
    .option("--global", "use the edge's replica in the global cluster")
    .configureHelp({ showGlobalOptions: true })
    .exitOverride()
    .showHelpAfterError("(run patina --help for a list of commands and flags)")
    .hook("preAction", async (root, command) => {
      if (root.opts()["global"] === true && WITHOUT_GLOBAL_FLAG.has(topLevelName(command))) {
        throw usageError(`--global does not apply to patina ${topLevelName(command)}`);
      }
      // With paths, `patina check` only reads the caller's files.
      if (topLevelName(command) === "check" && command.args.length > 0) return;
      switchToServiceUser(namesOf(command).join(" "), root.opts<{ config?: string }>().config);
      if (!KEEPS_CALLER_UMASK.has(topLevelName(command))) process.umask(OWNER_ONLY_UMASK);
      if (
        NEEDS_NATIVE_COMPONENTS.has(topLevelName(command)) &&
        command.opts()["fileOnly"] !== true
      ) {
        const { requireNativeComponents } = await import("./config/native-components.ts");
        await requireNativeComponents();
      }
    });
  addStartCommands(patina);
  addPatinaCommands(patina);
  addObjectCommands(patina);
  addBlockListCommands(patina);
  addGrantCommands(patina);
  addRelayCommands(patina);
  addRequestCommands(patina);
  addCacheCommands(patina);
  addUsageCommand(patina);
  addTokenCommands(patina);
  addPasswordCommands(patina);
  addIngressCommands(patina);
  addCertsCommands(patina);
  addCorrosionCommands(patina);
  addCertificateCommands(patina);
  addCheckpointCommands(patina);
  addDbCommands(patina);
  addToolingCommands(patina);
  organizeHelp(patina, listsAll);
  expandPathFlags(patina);
  warnAboutIgnoredArguments(patina);
  return patina;
}

/** Returns the name of the top-level command, for example `tls` for `patina tls ca generate`. */
function topLevelName(command: Command): string {
  return namesOf(command)[0] ?? command.name();
}

/** Returns the words after `patina` that select a command. */
function namesOf(command: Command): string[] {
  return command.parent === null ? [] : [...namesOf(command.parent), command.name()];
}

/** Enables `~` expansion for every flag that takes a path, in `command` and all its subcommands. */
function expandPathFlags(command: Command): void {
  for (const option of command.options) {
    if (/<(?:file|dir|path|socket)>/.test(option.flags)) option.argParser(pathFlag);
  }
  for (const inner of command.commands) expandPathFlags(inner);
}
