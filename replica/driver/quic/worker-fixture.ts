/**
 * Runs as a worker thread or a separate process for `quic-transport.e2e.test.ts`. Opens a SQLite
 * database and a transport that responds to each datagram with a row from it.
 */
import { parentPort, workerData } from "node:worker_threads";
import Database from "better-sqlite3";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { QuicTransport } from "./quic-transport.ts";
import { createTestCertificates, type Mode } from "./transport-fixture.ts";

const database = new Database(":memory:");
database.exec("create table t (v text); insert into t values ('a row')");
const row = database.prepare<[], { v: string }>("select v from t");

if (parentPort === null) await exchangeAndClose();
else await serve(workerData as Mode & { peer: string });

async function serve(setup: Mode & { peer: string }): Promise<void> {
  const transport = await QuicTransport.open(
    { local: "127.0.0.1:0", ...setup, addonPath: http3AddonPath() },
    {
      datagram: () => {
        const answer = Buffer.from(row.get()?.v ?? "");
        void transport.sendUni(setup.peer, [answer]);
      },
      uniFrames: () => {},
      biStream: () => {},
      rtt: () => {},
      connection: () => {},
    },
  );
  parentPort?.postMessage(transport.local);
  parentPort?.once("message", () => {
    void transport.close().then(() => database.close());
  });
}

/** Uses the transport once and closes it. The process only exits if no handle is left open. */
async function exchangeAndClose(): Promise<void> {
  const certificates = await createTestCertificates();
  let arrived = (): void => {};
  const arrival = new Promise<void>((resolve) => (arrived = resolve));
  const events = {
    datagram: () => arrived(),
    uniFrames: () => {},
    biStream: () => {},
    rtt: () => {},
    connection: () => {},
  };
  const options = {
    local: "127.0.0.1:0",
    certificates,
    addonPath: http3AddonPath(),
    faults: { delayMs: () => 5 },
  };
  const left = await QuicTransport.open(options, events);
  const right = await QuicTransport.open(options, events);
  await left.openBi(right.local);
  left.sendDatagram(right.local, Buffer.from("hello"));
  await arrival;
  await left.close();
  await right.close();
  database.close();
}
