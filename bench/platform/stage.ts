/** Sets up what all proxies share: a directory, the certificates and the machines. */
import { chmodSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePorts } from "#cli/demo/ports.ts";
import type { BenchContext } from "../support/measure.ts";
import { LOAD_CORE, pinSelf } from "../proxy/pinning.ts";
import { startUntilLine } from "../proxy/programs.ts";
import { issueCertificates, type AppCertificates } from "./app-certificates.ts";
import { BACKEND_FLAGS } from "./generator-heap.ts";
import { ipOf } from "./workload.ts";

export interface Stage {
  readonly context: Pick<BenchContext, "stack" | "note">;
  readonly folder: string;
  readonly apps: number;
  readonly certificates: AppCertificates;
  /** Minimum time between two reloads of a proxy that reloads its whole config for a change. */
  readonly reloadMs: number;
  /** Maximum number of concurrent changes to each of Patina's APIs. The default suits 100 per second. */
  readonly apiConnectionsMax?: number;
  /** Returns a machine's `IP:PORT`. */
  addressOf(machine: number): string;
}

export async function createStage(
  context: Stage["context"],
  size: { readonly apps: number; readonly changes: number; readonly reloadMs: number },
): Promise<Stage> {
  const { stack } = context;
  const { apps, changes, reloadMs } = size;
  const folder = mkdtempSync(join(tmpdir(), "patina-bench-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  // When root starts nginx, its worker runs as another user, which needs access to this directory.
  chmodSync(folder, 0o711);
  const certificates = issueCertificates(apps);
  pinSelf();
  const [port = 0] = await freePorts(1);
  for (let first = 0; first < apps + changes; first += MACHINES_PER_PROCESS) {
    const count = Math.min(MACHINES_PER_PROCESS, apps + changes - first);
    const command = [
      process.execPath,
      ...BACKEND_FLAGS,
      BACKEND,
      ...[port, first, count].map(String),
    ];
    await startUntilLine(command, { stack, cores: LOAD_CORE });
  }
  const addressOf = (machine: number): string => `${ipOf(machine)}:${port}`;
  return { context, folder, apps, certificates, reloadMs, addressOf };
}

/** Returns a config template from bench/rivals/ with its `{{name}}` placeholders substituted. */
export function fillTemplate(
  name: string,
  values: Readonly<Record<string, string | number>>,
): string {
  const template = readFileSync(new URL(`../rivals/${name}`, import.meta.url), "utf8");
  return template.replaceAll(/\{\{(\w+)\}\}/g, (whole, key: string) =>
    String(values[key] ?? whole),
  );
}

const BACKEND = fileURLToPath(new URL("./backend.ts", import.meta.url));
/** Each machine needs a file descriptor, and so does each connection to it. */
const MACHINES_PER_PROCESS = 5_000;
