/** Opens a page in headless Chromium and returns its content after the `load` event. */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { isInstalled } from "./real-clients.ts";

/** The name of the Chromium executable on the PATH, or null if there is none. */
export const chromium = ["chromium", "chromium-browser", "google-chrome"].find(isInstalled) ?? null;

/**
 * Loads `url` and returns the content of its body. Certificate errors are ignored. `flags` are
 * added to the default command-line flags.
 */
export async function textOfPage(url: string, flags: readonly string[] = []): Promise<string> {
  if (chromium === null) throw new Error("Chromium is not installed");
  const profile = mkdtempSync(join(tmpdir(), "patina-chromium-"));
  // Chromium's sandbox does not work as root.
  const sandbox = process.getuid?.() === 0 ? ["--no-sandbox"] : [];
  try {
    const quic = flags.includes("--enable-quic") ? [] : ["--disable-quic"];
    const own = [...QUIET, ...quic, ...sandbox, `--user-data-dir=${profile}`, "--dump-dom"];
    const options = { timeout: LIMIT_MS, maxBuffer: OUTPUT_BYTES_MAX };
    const { stdout } = await promisify(execFile)(chromium, [...own, ...flags, url], options);
    const text = /<body[^>]*>([^]*)<\/body>/.exec(stdout)?.[1];
    if (text === undefined) throw new Error(`Chromium printed no page: ${stdout}`);
    return text;
  } finally {
    rmSync(profile, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Flags that stop Chromium from contacting anything except the page's server. */
const QUIET = [
  "--headless",
  "--disable-gpu",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--ignore-certificate-errors",
];
const LIMIT_MS = 60_000;
const OUTPUT_BYTES_MAX = 1_000_000;
