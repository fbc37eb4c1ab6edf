/**
 * The edge under test in the HTTP/2 fuzzer. It runs in a worker thread and counts the bytes that it
 * copies, which measures its work without a clock. It posts its HTTP and HTTPS ports, and then
 * replies to each thread message with that count.
 */
import { parentPort, workerData } from "node:worker_threads";

import { TestEdge } from "#proxy/testing/test-edge.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import type { CertificateFiles } from "#proxy/tls/certificate-files.ts";
import { congestSockets } from "./congested-sockets.ts";

export interface FuzzedApp {
  readonly app: string;
  readonly port: number;
  readonly protocol: "http" | "h2c";
  readonly settings?: object;
}

export interface CountingEdgeData {
  readonly apps: readonly FuzzedApp[];
  readonly certificate: CertificateFiles;
}

const { apps, certificate } = workerData as CountingEdgeData;
let copiedBytes = 0;

/** Wraps a function so that each call adds to `copiedBytes`. */
function count(owner: object, name: string, sizeOf: (result: never, args: never) => number): void {
  const original = Reflect.get(owner, name) as (...args: unknown[]) => unknown;
  Reflect.set(owner, name, function (this: unknown, ...args: unknown[]): unknown {
    const result = original.apply(this, args);
    copiedBytes += sizeOf(result as never, args as never);
    return result;
  });
}

count(Buffer, "concat", (result: Buffer) => result.length);
count(Buffer, "copyBytesFrom", (result: Buffer) => result.length);
count(Buffer, "from", (result: Buffer, [source]: [unknown]) =>
  ArrayBuffer.isView(source) ? result.length : 0,
);
count(Buffer.prototype, "copy", (length: number) => length);
count(
  Object.getPrototypeOf(Uint8Array.prototype),
  "set",
  (_, [source]: [Uint8Array]) => source.length,
);

congestSockets();
// High CPU load on the computer that runs the tests must not be mistaken for an overloaded edge or
// an unreachable upstream.
const edge = await TestEdge.start(new TestStack(), {
  tls: { addr: "127.0.0.1:0", certificates: [certificate] },
  overload: { loop_delay_ms: 0 },
  connect_timeout_ms: 60_000,
  connect_total_timeout_ms: 60_000,
});
for (const { app, port, protocol, settings = {} } of apps) {
  edge.apply([
    hostnameRow(app),
    settingsRow(settings, app),
    ...machineRows(`${app}1`, { app, port, protocol }),
  ]);
}
parentPort?.on("message", () => parentPort?.postMessage(copiedBytes));
parentPort?.postMessage([edge.port, edge.portByListener.get("HTTPS")]);
