/**
 * Provides the secret for HTTP/3's stateless resets and Retry tokens. A client accepts a reset only
 * if it was derived from the same secret as its connection, so the secret must outlive the process.
 */
import { createHmac, randomBytes } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";

/** Returns 32 bytes, and creates the secret's file if necessary. A disk error is only logged. */
export function loadHttp3Secret(stateFolder: string, log: Logger): Uint8Array {
  const file = join(stateFolder, "http3-secret");
  try {
    let stored = existsSync(file) ? readFileSync(file, "latin1") : "";
    if (stored.length !== 2 * SECRET_BYTES) {
      stored = randomBytes(SECRET_BYTES).toString("hex");
      writeAtomicallySync(file, stored, { durable: false, mode: 0o600 });
    }
    // Hosts that were cloned from one disk image must not share the secret. Otherwise, each would
    // send an attacker the resets for the others' connections (RFC 9000 section 21.11).
    const bootId = readFileSync("/proc/sys/kernel/random/boot_id");
    return new Uint8Array(createHmac("sha256", stored).update(bootId).digest());
  } catch (error) {
    const text =
      `the HTTP/3 secret cannot be stored (${errorText(error)}), so after a crash, clients` +
      " reconnect only when their connections time out";
    log.warn?.("http3-secret-not-stored", text, { file });
    return new Uint8Array(randomBytes(SECRET_BYTES));
  }
}

const SECRET_BYTES = 32;
