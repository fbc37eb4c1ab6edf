/** Creates a test CA, and issues certificates and writes them to files on demand. */
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import type { CertificateFiles } from "../tls/certificate-files.ts";

/** A test CA with a temporary directory for its certificates. */
export class TestCertificates {
  readonly folder: string = mkdtempSync(join(tmpdir(), "patina-tls-"));
  readonly #authority: CertificatePems;

  static async create(): Promise<TestCertificates> {
    return new TestCertificates(await createCertificateAuthority({ nowMs: Date.now() }));
  }

  constructor(authority: CertificatePems) {
    this.#authority = authority;
  }

  /** The CA certificate as PEM, for clients to trust. */
  get authority(): string {
    return this.#authority.certificatePem;
  }

  async issue(
    names: readonly string[],
    validityDays = 90,
    addresses: readonly string[] = [],
  ): Promise<CertificatePems> {
    return issueServerCertificate(this.#authority, {
      nowMs: Date.now(),
      addresses,
      names,
      validityDays,
    });
  }

  async issueClient(): Promise<CertificatePems> {
    return issueClientCertificate(this.#authority, { nowMs: Date.now() });
  }

  /** Issues a certificate and writes it to `<name>.pem` and `<name>.key`. */
  async write(
    name: string,
    names: readonly string[],
    validityDays = 90,
  ): Promise<CertificateFiles> {
    const pems = await this.issue(names, validityDays);
    const files = this.files(name);
    this.replace(files.cert_file, pems.certificatePem);
    this.replace(files.key_file, pems.keyPem);
    return files;
  }

  files(name: string): CertificateFiles {
    return {
      cert_file: join(this.folder, `${name}.pem`),
      key_file: join(this.folder, `${name}.key`),
    };
  }

  /** Replaces a file atomically by renaming, as renewal tools do. */
  replace(file: string, text: string): void {
    writeFileSync(`${file}.new`, text);
    renameSync(`${file}.new`, file);
  }

  remove(): void {
    rmSync(this.folder, { recursive: true, force: true });
  }
}
