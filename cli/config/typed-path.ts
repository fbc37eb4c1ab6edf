/**
 * Expands `~`, `$HOME` and other variables in paths, as a shell would. The shell does not do this
 * for paths in a config file, or for the `~` in `--db-path=~/patina.db`.
 */
import { existsSync } from "node:fs";
import { userInfo } from "node:os";
import { InvalidArgumentError } from "commander";
import { failure, success, type Result } from "#base/result.ts";

/** Expands `~` and variables in a path. On failure, returns a description of what is allowed. */
export function expandPath(
  typed: string,
  environment: Readonly<Record<string, string | undefined>> = process.env,
): Result<string, string> {
  const [, user] = /^~([^/]*)/.exec(typed) ?? [];
  if (user !== undefined && user !== "") {
    return failure(`a literal path, because only a shell can expand ~${user}`);
  }
  const problems: string[] = [];
  const valueOf = (name: string): string => {
    const value = name === "HOME" ? homeFolder(environment) : environment[name];
    if (value !== undefined && value !== "") return value;
    problems.push(`a literal path, or a value for ${name} in the environment, where it is not set`);
    return "";
  };
  const expanded = typed.replace(/^~/, "$${HOME}").replaceAll(VARIABLE, (found, braced, bare) => {
    const name = String(braced ?? bare ?? "");
    if (name !== "") return valueOf(name);
    problems.push(`a literal path, because only a shell can expand ${found}...`);
    return "";
  });
  const [problem] = problems;
  return problem === undefined ? success(expanded) : failure(problem);
}

/** Expands a leading `~` in a path flag. The shell has already expanded any variables. */
export function pathFlag(typed: string): string {
  if (!typed.startsWith("~") || existsSync(typed)) return typed;
  const expanded = expandPath(typed);
  if (expanded.ok) return expanded.value;
  throw new InvalidArgumentError(`Allowed: ${expanded.error}.`);
}

/**
 * Returns `$HOME`, or else the user's home directory. A service may have neither, if it runs under
 * a UID without a passwd entry.
 */
function homeFolder({ HOME }: Readonly<Record<string, string | undefined>>): string | undefined {
  if (HOME !== undefined && HOME !== "") return HOME;
  try {
    return userInfo().homedir;
  } catch {
    return undefined;
  }
}

/** Matches `${NAME}`, `$NAME`, and the start of an unsupported shell expansion such as `$(`. */
const VARIABLE = /\$(?:\{([A-Za-z_]\w*)\}|([A-Za-z_]\w*)|[({])/g;
