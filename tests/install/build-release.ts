/** `build-release.ts DIRECTORY` builds the release that the tests of one CI run share, and prints its directory. */
import { resolve } from "node:path";
import { buildRelease } from "./snapshot-fixture.ts";

process.stdout.write(`${await buildRelease(resolve(process.argv[2] ?? "."))}\n`);
