// @ts-check
/**
 * Finds the prebuilt extensions that are bundled in the npm package. They are used in place if
 * their checksum matches and they work on this system. Otherwise, for example with an older C
 * library, setup builds them from source.
 */
import { existsSync } from "node:fs";
import { bundledPath } from "./paths.js";
import { SetupError, printNote } from "./report.js";
import { testOnce, readText, sha256OfFile } from "./stamps.js";

/**
 * Returns the path of a bundled extension that works on this system, or null.
 * @param {import("./paths.js").ExtensionName} name
 * @param {(library: string) => Promise<string | null>} prove Tests a library and returns the error,
 * or null.
 */
export async function findBundled(name, prove) {
  const library = bundledPath(name);
  if (!existsSync(library)) return null;
  const fault = await testOnce(library, async () => {
    const expected = readText(`${library}.sha256`)?.split(" ")[0];
    return expected === sha256OfFile(library)
      ? await prove(library)
      : "its checksum does not match";
  });
  if (fault === null) return library;
  rejectMissingSystemLibrary(fault);
  printNote(
    "the bundled library does not work on this system, so it will be built from source:" +
      ` ${fault.trim().split("\n").at(-1)}`,
  );
  return null;
}

/**
 * Throws SetupError if a test failed because the bundled Node itself cannot start.
 * @param {string} fault The test's output.
 */
export function rejectMissingSystemLibrary(fault) {
  const missing = /error while loading shared libraries: (\S+?):/.exec(fault)?.[1];
  if (missing === undefined) return;
  throw new SetupError(
    `the bundled Node needs ${missing}, which is missing on this system; install it` +
      (missing === "libatomic.so.1" ? " (Debian: apt-get install libatomic1)." : "."),
  );
}
