/** Helpers for tests that serve sites from the manual on real hosts. */
import { writeFileSync } from "node:fs";
import { expect } from "vitest";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import type { Platform } from "../../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";

/** Writes a file into a host's `sites` directory. `ports` replaces the ports of `localhost` in the text. */
export function writeSites(
  platform: Platform,
  [host, name]: readonly [host: string, file: string],
  text: string,
  ports: Readonly<Record<number, number>> = {},
): void {
  const replaced = text.replaceAll(
    /localhost:(\d+)/g,
    (_all, port: string) => `localhost:${ports[Number(port)] ?? port}`,
  );
  writeFileSync(platform.path(host, `../sites/${name}`), replaced);
}

/** Runs `patina run` or `patina agent`. `onStart` receives the process first, so that it is always stopped. */
export async function startHost(
  platform: Platform,
  [host, command]: readonly [host: string, command: "run" | "agent"],
  onStart: (patina: PatinaProcess) => void,
  env: Readonly<Record<string, string>> = {},
): Promise<void> {
  const args = [command, "--config", platform.path(host, "../patina.toml")];
  const patina = startPatina(args, { env: { ...TOLERANT_CONFIG, ...env } });
  onStart(patina);
  const isReady = () => patina.output.stderr.includes("edge-ready");
  await until(`${host} is ready`, () => patina.hasEnded || isReady());
  expect(patina.output.stderr).toContain("edge-ready");
}
