/** Tests how peers are detected, with stand-ins for their executables. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { findPeerProblem, PEERS } from "./peer-catalog.ts";

const { module, version } = PEERS.pebble.source;
const PINNED = `path\t${module}/cmd/pebble\nmod\t${module}\t${version}\th1:abc=\n`;

test("findPeerProblem accepts the pinned Pebble", () => {
  const env = envWith({ pebble: PINNED, "pebble-challtestsrv": PINNED });
  expect(findPeerProblem("pebble", env)).toBeNull();
});

test.each([
  ["an older version", PINNED.replace(version, "v2.4.0")],
  ["a longer version number", PINNED.replace(version, `${version}1`)],
  ["a build without module information, like Debian's", "path\tgithub.com/letsencrypt/pebble\n"],
])("findPeerProblem rejects a Pebble that is %s", (_name, content) => {
  const env = envWith({ pebble: content, "pebble-challtestsrv": PINNED });
  expect(findPeerProblem("pebble", env)).toContain(`pebble is not version ${version}`);
});

test("findPeerProblem names a missing executable and the command that installs it", () => {
  expect(findPeerProblem("prometheus", envWith({ prometheus: "" }))).toBe(
    "promtool is not installed. Run `npm run install:peers`.",
  );
});

/** Returns an environment whose PATH has only these executables. */
function envWith(contentByName: Readonly<Record<string, string>>): NodeJS.ProcessEnv {
  const directory = mkdtempSync(join(tmpdir(), "patina-peers-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  for (const [name, content] of Object.entries(contentByName)) {
    writeFileSync(join(directory, name), content, { mode: 0o755 });
  }
  return { PATH: directory };
}
