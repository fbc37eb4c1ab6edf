/** `build-release.ts DIRECTORY` builds the release that the tests of one CI run share, and prints its directory. */
import { buildRelease } from "./snapshot-fixture.ts";

process.stdout.write(`${await buildRelease(process.argv[2] ?? ".")}\n`);
