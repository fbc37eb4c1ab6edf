/** Creates the errors of the certificate store. The certificates service declares their codes. */
import { PatinaError } from "#base/errors.ts";

export function invalidCertificate(message: string, cause?: unknown): PatinaError {
  return new PatinaError("CERTIFICATE_INVALID", message, { cause });
}

/** Rejects a certificate that will be usable once this host's clock has reached `validFrom`. */
export function earlyCertificate(validFrom: Date): PatinaError {
  const message = `the certificate is not valid until ${validFrom.toISOString()}`;
  return new PatinaError("CERTIFICATE_INVALID", message, { details: { isEarly: true } });
}

export function isEarlyCertificate(error: unknown): boolean {
  return error instanceof PatinaError && error.details["isEarly"] === true;
}

/** Rejects a file that has a supported format, but content that cannot be decoded. */
export function damagedFile(message: string, cause: unknown): PatinaError {
  return new PatinaError("CERTIFICATE_INVALID", message, { cause, details: { isDamaged: true } });
}

export function isDamagedFile(error: unknown): boolean {
  return error instanceof PatinaError && error.details["isDamaged"] === true;
}

export function edgeKeyError(message: string, cause?: unknown): PatinaError {
  return new PatinaError("CERTIFICATE_EDGE_KEY", message, { cause });
}
