/**
 * Loads the certificates of an HTTPS listener at startup and reloads them when their files change.
 *
 * A changed pair is used only once both files are readable and the key matches the certificate.
 * Until then the previous pair stays in use, so a renewal may write the two files one after the
 * other. Open connections are not affected.
 */
import { createSecureContext } from "node:tls";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Expiring } from "#model/conditions/expiry-log.ts";
import { watchFiles, type FileReader, type FileWatch } from "#base/file-watch.ts";
import {
  readCertificate,
  type CertificateFiles,
  type ReadCertificate,
} from "./certificate-files.ts";
import { ServerNames } from "./core/server-names.ts";

export interface LoadedCertificate extends ReadCertificate {
  readonly files: CertificateFiles;
}

/**
 * The certificates for one server name, with one per key type, so that both RSA-only and ECDSA-only
 * clients get a certificate that they can verify.
 */
type CertificateChoice = readonly LoadedCertificate[];

/** The result of checking the files for changes. */
export type RefreshResult =
  | { readonly kind: "same" }
  | { readonly kind: "changed"; readonly files: readonly CertificateFiles[] }
  | { readonly kind: "failed"; readonly file: string; readonly reason: string };

/**
 * All certificates of one listener. The first is the default for clients that request no known
 * name.
 */
export class TlsCertificates {
  readonly #watches = new Map<CertificateFiles, FileWatch>();
  #loaded: readonly LoadedCertificate[];
  #choices: Choices;
  /** Reasons for the failed reloads that `refresh` has not returned yet. */
  readonly #unreported = new Map<CertificateFiles, string>();

  /**
   * Throws `CERTIFICATE_UNREADABLE` with the config `key` and the file
   * name.
   */
  constructor(
    pairs: readonly CertificateFiles[],
    minVersion: "TLSv1.2" | "TLSv1.3",
    key = "proxy.tls.certificates",
  ) {
    this.#loaded = pairs.map((files, index) => {
      const reload = (read: FileReader): void => {
        this.#loaded = this.#loaded.with(index, load(files, minVersion, read));
      };
      try {
        this.#watches.set(files, watchFiles([files.cert_file, files.key_file], reload));
        return load(files, minVersion);
      } catch (error) {
        throw new PatinaError(
          "CERTIFICATE_UNREADABLE",
          `${key}: ${files.cert_file}: ${errorText(error)}`,
          { cause: error },
        );
      }
    });
    this.#choices = choicesOf(this.#loaded);
  }

  get all(): readonly LoadedCertificate[] {
    return this.#loaded;
  }

  /** The certificates for clients whose server name matches none, or null if there are no files. */
  get fallback(): CertificateChoice | null {
    return this.#choices.fallback;
  }

  /**
   * Returns the certificates for a server name or an IP address, or null if none matches. The same
   * array is returned until a reload.
   */
  choiceFor(name: string): CertificateChoice | null {
    return this.#choices.byName.find(name);
  }

  get expiries(): Expiring[] {
    return this.#loaded.map(({ files, expiresAtMs, lifetimeMs }) => {
      return { file: files.cert_file, expiresAtMs, lifetimeMs };
    });
  }

  /**
   * Reloads changed files. If some pairs reload and others fail, the failures are reported by later
   * calls. Costs two `stat` calls per certificate if nothing has changed.
   */
  async refresh(): Promise<RefreshResult> {
    const changed: CertificateFiles[] = [];
    for (const [files, watch] of this.#watches) {
      const result = await watch.poll();
      if (result.kind === "changed") changed.push(files);
      if (result.kind !== "failed") this.#unreported.delete(files);
      else if (!result.isRepeated) this.#unreported.set(files, result.reason);
    }
    if (changed.length > 0) {
      this.#choices = choicesOf(this.#loaded);
      return { kind: "changed", files: changed };
    }
    const [first] = this.#unreported;
    if (first === undefined) return { kind: "same" };
    const [files, reason] = first;
    this.#unreported.delete(files);
    return { kind: "failed", file: files.cert_file, reason };
  }
}

function load(
  files: CertificateFiles,
  minVersion: "TLSv1.2" | "TLSv1.3",
  reader?: FileReader,
): LoadedCertificate {
  const read = readCertificate(files, reader);
  // Throws if OpenSSL cannot use the pair, for example because the key is too short.
  createSecureContext({ cert: read.chain, key: read.key, minVersion });
  return { ...read, files };
}

interface Choices {
  readonly byName: ServerNames<CertificateChoice>;
  readonly fallback: CertificateChoice | null;
}

/**
 * Groups the certificates by name. If several have the same name and key type, the first one wins.
 */
function choicesOf(loaded: readonly LoadedCertificate[]): Choices {
  const [first] = loaded;
  if (first === undefined) return { byName: new ServerNames(new Map()), fallback: null };
  const byName = new Map<string, LoadedCertificate[]>();
  for (const one of loaded) {
    for (const name of one.names) {
      const before = byName.get(name) ?? [];
      if (before.every(({ keyType }) => keyType !== one.keyType))
        byName.set(name, [...before, one]);
    }
  }
  const indexes = new Map(loaded.map((one, index) => [one, index]));
  const shared = new Map<string, CertificateChoice>();
  const share = (choice: CertificateChoice): CertificateChoice => {
    const key = choice.map((one) => indexes.get(one)).join();
    const known = shared.get(key) ?? choice;
    shared.set(key, known);
    return known;
  };
  const fallback = share(byName.get(first.names[0] ?? "") ?? [first]);
  const choices = new Map(Array.from(byName, ([name, choice]) => [name, share(choice)]));
  return { byName: new ServerNames(choices), fallback };
}
