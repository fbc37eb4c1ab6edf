/** Replaces `ca_file` in a file's `upstream_tls` with the certificates, because other edges cannot read that path. */
import { statSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { certificatesIn } from "../../../tls/pem-files.ts";
import type { Fields, Reject } from "../sites/site-types.ts";

/** `resolve` converts a path as it is written to an absolute one. `reject` receives paths within `settings`. */
export function inlineCaFiles(
  settings: Fields,
  resolve: (path: string) => string,
  reject: Reject,
): Fields {
  const entries = Object.entries(settings).map(([key, value]): [string, unknown] => {
    const name = APP_SETTINGS.nameOf(key);
    const rejectInside: Reject = (path, text) => reject([key, ...path], text);
    if (!isObject(value)) return [key, value];
    if (name === "forward_auth") return [key, inlineCaFiles(value, resolve, rejectInside)];
    if (name !== "upstream_tls" || !("ca_file" in value)) return [key, value];
    const { ca_file: file, ...others } = value;
    try {
      if (typeof file !== "string" || "ca" in others)
        throw new Error("expected the path of a PEM file, and no ca");
      return [key, { ...others, ca: readCertificates(resolve(file)) }];
    } catch (error) {
      rejectInside(["ca_file"], errorText(error));
      return [key, others];
    }
  });
  return Object.fromEntries(entries);
}

function readCertificates(path: string): string {
  const stats = statSync(path);
  // Reading a named pipe or a device could block forever.
  if (!stats.isFile() || stats.size > FILE_BYTES_MAX)
    throw new Error(`${path} is not a regular file of at most ${FILE_BYTES_MAX} bytes`);
  return certificatesIn(path).join("");
}

/** Equals the limit of `upstream_tls.ca`. */
const FILE_BYTES_MAX = 65_536;
