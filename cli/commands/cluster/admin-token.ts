/** `patina tokens admin`: prints the admin token from a host's files. */
import { PatinaError } from "#base/errors.ts";
import { print, printJson } from "../../terminal/output.ts";
import { adminTokenTarget, type GlobalOptions } from "../client/targets.ts";

/** Throws `CONFIG_UNREADABLE` if the host has no token yet, or this user cannot read it. */
export function printAdminToken(options: GlobalOptions & { readonly json?: boolean }): void {
  const token = adminTokenTarget(options);
  if (token === undefined) {
    throw new PatinaError(
      "CONFIG_UNREADABLE",
      "the config has no api.authz.bearer-token, and the host has not generated a token yet; start or upgrade it first",
    );
  }
  if (options.json === true) printJson({ token });
  else print(token);
}
