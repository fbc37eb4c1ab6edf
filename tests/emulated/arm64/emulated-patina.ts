/** Starts Patina's arm64 build under qemu, and checks `patina proxy` with clients that are not emulated. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempDisposableSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { outputOf } from "../../peers/http2/real-clients.ts";
import { Http3Client } from "../../peers/http3/clients.ts";
import { startPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { LIMIT_MS, send, until } from "../../support/request-fixture.ts";

/** The script that runs a command under emulation. It is empty except in `npm run test:arm64`. */
export const EMULATE = process.env["PATINA_TEST_ARM64"] ?? "";

/** Timeout of a test. Emulated code is about ten times slower. */
export const TEST_MS_MAX = 1_200_000;

const WAIT_MS_MAX = 600_000;

/** Starts the `patina` executable of a package, which includes its setup. */
export function startEmulated(
  executable: string,
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
): PatinaProcess {
  return startPatina(args, { command: [EMULATE, executable], env: { ...TOLERANT_CONFIG, ...env } });
}

/** Asserts that the supervisor, which has replaced the launcher, runs the arm64 Node. */
export function expectEmulated({ child: { pid } }: PatinaProcess): void {
  expect(readFileSync(`/proc/${pid}/cmdline`, "utf8")).toContain("qemu-aarch64");
}

/** Waits until `isDone` returns true. Throws with the process's output if it exits or times out. */
export async function untilRunning(
  patina: PatinaProcess,
  what: string,
  isDone: () => Promise<boolean> | boolean,
): Promise<void> {
  try {
    await until(what, async () => patina.hasEnded || (await isDone()), WAIT_MS_MAX);
    expect(patina.hasEnded).toBe(false);
  } catch (cause) {
    throw new Error(`failed to wait until ${what}:\n${patina.output.stderr}`, { cause });
  }
}

/**
 * Asserts that `patina proxy` with two threads echoes a body over HTTP/1.1, HTTP/2 and HTTP/3, and
 * exits cleanly. Returns its standard error.
 */
export async function expectToProxy(
  executable: string,
  env: Readonly<Record<string, string>> = {},
): Promise<string> {
  await using stack = new AsyncDisposableStack();
  const { path } = stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-arm64-")));
  const app = stack.use(createServer((request, response) => request.pipe(response)));
  await once(app.listen(0, "127.0.0.1"), "listening");
  const [http, https] = (await freePorts(2)) as [number, number];
  const args = [
    ...`proxy --to 127.0.0.1:${(app.address() as AddressInfo).port}`.split(" "),
    ...`--host app.test --https --listen 127.0.0.1:${http}`.split(" "),
    `--https-listen=127.0.0.1:${https}`,
  ];
  const variables = { ...env, XDG_DATA_HOME: path, PATINA__PROXY__THREADS: "2" };
  const proxy = startEmulated(executable, args, variables);
  stack.defer(() => proxy.end());
  await untilRunning(proxy, "the proxy is ready", () => proxy.output.stdout.includes("Ctrl-C"));

  const redirect = await send(http, "/", { headers: { host: "app.test" } });
  expect(redirect.headers.location).toBe(`https://app.test:${https}/`);
  const caFile = join(path, "patina/local-ca/ca.pem");
  // The body has every byte value, and is larger than the buffers and a 64 KiB page.
  const body = randomBytes(300_000);
  const curl = ["curl", "-sS", "--noproxy", "*", "--cacert", caFile, "--data-binary", "@-"];
  curl.push("--resolve", `app.test:${https}:127.0.0.1`, `https://app.test:${https}/`);
  for (const version of ["1.1", "2"]) {
    const command = [...curl, `--http${version}`, "-w", "%{http_version}"];
    const echo = await outputOf(command, { input: body });
    expect(echo.equals(Buffer.concat([body, Buffer.from(version)])), version).toBe(true);
  }
  const client = stack.use(new Http3Client("quic-go"));
  const connection = await client.connect({
    port: https,
    serverName: "app.test",
    caFile,
    handshakeTimeoutMs: LIMIT_MS,
    idleTimeoutMs: LIMIT_MS,
  });
  expect((await connection.fetch({ method: "POST", body })).body.equals(body)).toBe(true);
  await connection.close();

  expectEmulated(proxy);
  proxy.child.kill("SIGTERM");
  const { code, stderr } = await proxy.ending;
  expect(code, stderr).toBe(0);
  return stderr;
}
