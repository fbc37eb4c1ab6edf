/** Runs the Kubernetes scenarios, each in its own sandbox with real API servers. They need root. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { needs } from "../peer-tests.ts";
import { ROOT } from "../source-tree.ts";
import { runSandboxed } from "./sandboxed.ts";

const PEERS = needs(
  "etcd",
  "kubernetes-server",
  "kubernetes-helm",
  "gateway-api",
  "network-tools",
  "curl",
);
const OPTIONS = { ...PEERS, skip: PEERS.skip || process.getuid?.() !== 0, timeout: 15 * 60_000 };
const REPORT = join(ROOT, "docs/reference/gateway-api-conformance.yaml");

interface Report {
  readonly gatewayAPIVersion: string;
  readonly profiles: readonly { readonly name: string; readonly core: object }[];
}

test(
  "the Gateway API conformance suite passes, with the results of the published report",
  OPTIONS,
  async (context) => {
    const { code, output } = await runScenario("conformance-scenario.ts", context.signal);
    expect(output.split("\n").filter((line) => line.includes("--- FAIL"))).toEqual([]);
    expect(code, output.slice(-8_000)).toBe(0);
    const report = output.slice(output.lastIndexOf(REPORT_START) + REPORT_START.length);
    const resultsOf = (text: string) => {
      const { gatewayAPIVersion, profiles } = parse(text) as Report;
      return {
        gatewayAPIVersion,
        profiles: profiles.toSorted((one, other) => (one.name < other.name ? -1 : 1)),
      };
    };
    const results = resultsOf(report);
    expect(results).toEqual(resultsOf(readFileSync(REPORT, "utf8")));
    const complete = { core: { result: "success", statistics: { Failed: 0, Skipped: 0 } } };
    expect(results.profiles).toMatchObject([complete, complete]);
  },
);

test(
  "with two clusters, no request fails while pods, edges and an API server stop",
  OPTIONS,
  async (context) => {
    const { code, output } = await runScenario("regions-scenario.ts", context.signal);
    expect(code, output).toBe(0);
  },
);

function runScenario(file: string, signal: AbortSignal) {
  return runSandboxed([join(import.meta.dirname, file)], { signal });
}

const REPORT_START = "# Conformance report\n";
