/** Runs h2load, and reduces its report to the counts that tests compare. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { outputOf } from "../http2/real-clients.ts";

interface H2loadCounts {
  /** Requests that completed with a 2xx or 3xx status. */
  readonly succeeded: number;
  readonly serverErrors: number;
  /** Total size of the response bodies. */
  readonly bodyBytes: number;
}

/** Sends GET requests, or POST requests if there is a `body`. `command` starts with the path of h2load. */
export async function runH2load(command: readonly string[], body?: Buffer): Promise<H2loadCounts> {
  const directory = mkdtempSync(join(tmpdir(), "patina-h2load-"));
  try {
    const bodyFile = join(directory, "body");
    if (body !== undefined) writeFileSync(bodyFile, body);
    const data = body === undefined ? [] : [`--data=${bodyFile}`];
    const output = await outputOf([...command, ...data, "--connection-inactivity-timeout=60"]);
    const report = output.toString();
    if (!/^Application protocol: h2c?$/m.test(report))
      throw new Error(`h2load did not use HTTP/2: ${report}`);
    const count = (pattern: RegExp): number => Number(pattern.exec(report)?.[1]);
    return {
      succeeded: count(/(\d+) succeeded/),
      serverErrors: count(/(\d+) 5xx/),
      bodyBytes: count(/\((\d+)\) data$/m),
    };
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
