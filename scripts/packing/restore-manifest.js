// @ts-check
/** The `postpack` script. It reverts the change that the build made to package.json. */
import { restorePrepareScript } from "./prepare-script.js";

restorePrepareScript();
