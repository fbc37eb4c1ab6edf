/** The CA file that a listener verifies client certificates against, reloaded when it changes. */
import { errorText, PatinaError } from "#base/errors.ts";
import { watchFiles, type FileReader, type FileWatch } from "#base/file-watch.ts";
import { certificatesIn } from "./pem-files.ts";
import type { RefreshResult } from "./tls-certificates.ts";

export class ClientAuthorities {
  readonly file: string;
  #pem: Buffer;
  readonly #watch: FileWatch;

  /** `key` is the config key that names the file. Throws `CERTIFICATE_UNREADABLE`. */
  constructor(file: string, key: string) {
    this.file = file;
    try {
      this.#watch = watchFiles([file], (read) => {
        this.#pem = readPem(file, read);
      });
      this.#pem = readPem(file);
    } catch (error) {
      throw new PatinaError("CERTIFICATE_UNREADABLE", `${key}: ${file}: ${errorText(error)}`, {
        cause: error,
      });
    }
  }

  get pem(): Buffer {
    return this.#pem;
  }

  /** Reloads a changed file. If it cannot be read, the previous CAs stay and the failure is returned once. */
  async refresh(): Promise<
    { readonly kind: "changed" } | Exclude<RefreshResult, { kind: "changed" }>
  > {
    const result = await this.#watch.poll();
    if (result.kind !== "failed") return { kind: result.kind };
    if (result.isRepeated) return { kind: "same" };
    return { kind: "failed", file: this.file, reason: result.reason };
  }
}

function readPem(file: string, read?: FileReader): Buffer {
  return Buffer.from(certificatesIn(file, read).join(""));
}
