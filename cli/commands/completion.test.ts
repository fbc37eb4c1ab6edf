import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import { program } from "../cli.ts";
import { findOnPath } from "#scripts/setup/command.js";
import { completionScript } from "./completion.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-completion-"));
afterAll(() => rmSync(folder, { recursive: true }));

/** Scripts that print the candidates for the command line in `$LINE`, one per line. */
const DRIVERS = {
  bash: `source ./script; read -ra COMP_WORDS <<<"$LINE"; COMP_CWORD=$((\${#COMP_WORDS[@]} - 1))
    _patina; printf '%s\\n' "\${COMPREPLY[@]}"`,
  // Zsh's completion functions need an interactive line editor, so they are replaced here.
  zsh: `compdef() { :; }; compset() { false; }; _files() { :; }
    _describe() { print -rl -- \${(M)\${\${(P)2}%%:*}:#$PREFIX*}; }
    source ./script; words=(\${=LINE}); CURRENT=$#words; PREFIX=$words[-1]; _patina`,
  fish: 'source ./script; complete -C "$LINE" | cut -f1',
};

describe.each(["bash", "zsh", "fish"] as const)("%s completion", (shell) => {
  test.for([
    ["patina quar", ["quarantine"]],
    ["patina --config status tls ca gen", ["generate"]],
    ["patina tls ca generate --ou", ["--out"]],
    ["patina apps show shop --js", ["--json"]],
    ["patina status --conf", ["--config"]],
    ["patina completion zs", ["zsh"]],
    ["patina --config quar", []],
  ] as const)("completes %s", ([line, expected], { skip }) => {
    skip(findOnPath(shell) === null, `${shell} is not installed`);
    writeFileSync(join(folder, "script"), completionScript(program(), shell));
    const env = { PATH: process.env["PATH"], HOME: folder, LINE: line };
    const output = execFileSync(shell, ["-c", DRIVERS[shell]], {
      cwd: folder,
      env,
      encoding: "utf8",
    });
    expect(output.split("\n").filter(Boolean)).toEqual(expected);
  });
});
