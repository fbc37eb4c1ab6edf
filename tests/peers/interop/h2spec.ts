/** Runs h2spec, the conformance tester for HTTP/2 and HPACK. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { outputOf } from "../http2/real-clients.ts";

interface H2specFailure {
  readonly section: string;
  readonly about: string;
  /** The frames that h2spec expected and the one that it received. */
  readonly error: string;
}

/** Runs h2spec against a port on 127.0.0.1, and returns the cases that failed. */
export async function failuresOfH2spec(
  h2spec: string,
  { port, isTls }: { readonly port: number; readonly isTls: boolean },
): Promise<H2specFailure[]> {
  const directory = mkdtempSync(join(tmpdir(), "patina-h2spec-"));
  try {
    const report = join(directory, "report.xml");
    const target = ["-h", "127.0.0.1", "-p", String(port), ...(isTls ? ["-t", "-k"] : [])];
    const command = [h2spec, ...target, "-o", CASE_TIMEOUT_SECONDS, "-j", report, ...SECTIONS];
    // Exit code 1 means that a case failed, and the report has the details.
    await outputOf(command, { codes: [0, 1] });
    const cases = [...readFileSync(report, "utf8").matchAll(TEST_CASE)];
    if (cases.length <= CASES_MIN) throw new Error(`h2spec ran only ${cases.length} cases`);
    return cases
      .map(([, section = "", about = "", error = ""]) => ({ section, about, error: error.trim() }))
      .filter(({ error }) => error !== "");
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Omits 5.3: a stream that depends on itself was an error until RFC 9113 deprecated priorities. */
const SECTIONS = [
  "generic",
  ...["3", "4", "5.1", "5.4", "5.5", "6", "7", "8"].map((section) => `http2/${section}`),
  "hpack",
];
/** Guards against a nearly empty report, which would also have no failures. */
const CASES_MIN = 140;
/** Timeout per case. Responses should be immediate, but the test host may be busy. */
const CASE_TIMEOUT_SECONDS = "5";
const TEST_CASE = /<testcase package="([^"]*)" classname="([^"]*)"[^>]*>([^]*?)<\/testcase>/g;
