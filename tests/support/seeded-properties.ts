/**
 * Fixes the fast-check seed in `npm test`, so that a new failure is caused by a code change and not
 * by chance. `npm run test:full` uses a random seed, which fast-check prints on failure.
 */
import * as fc from "fast-check";
import { IS_FULL } from "./rounds.ts";

if (!IS_FULL) fc.configureGlobal({ seed: 1 });
