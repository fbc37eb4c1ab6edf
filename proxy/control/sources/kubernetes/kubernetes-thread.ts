/**
 * Entry point of the Kubernetes source's thread. It competes for the Lease, and runs a `Session`
 * while it holds it. Parsing and translating happen here, and the replica's thread only executes
 * the writes.
 */
import { parentPort, workerData } from "node:worker_threads";
import { CallChannel } from "#base/call-channel.ts";
import { errorText } from "#base/errors.ts";
import { pause } from "#base/time-limit.ts";
import { ApiClient, apiAccessOf } from "./api-client.ts";
import { watchedKinds } from "./api-paths.ts";
import { awaitFirstPublication } from "./first-publication.ts";
import { Lease, LEASE_POLL_MS } from "./lease.ts";
import type { ObjectStore } from "./object-store.ts";
import { SavedClaims } from "./saved-claims.ts";
import { awaitValidEndpoints } from "./saved-endpoints.ts";
import { Session } from "./session.ts";
import type { FromThread, StoreCall, ThreadData, ToThread } from "./thread-messages.ts";
import { createTranslatorSettings } from "./translator-settings.ts";

const REPORT_PERIOD_MS = 1_000;

const { config, host } = workerData as ThreadData;
const post = (message: FromThread): void => parentPort?.postMessage(message);
const calls = new CallChannel<StoreCall, unknown>({
  send: (id, call) => post({ type: "call", id, ...call }),
});
const remote =
  <Method extends keyof ObjectStore>(method: Method) =>
  (...args: Parameters<ObjectStore[Method]>) =>
    calls.call({ method, args }) as ReturnType<ObjectStore[Method]>;
const store: ObjectStore = {
  list: remote("list"),
  put: remote("put"),
  remove: remote("remove"),
  putCertificate: remote("putCertificate"),
  removeCertificate: remote("removeCertificate"),
  listCertificates: remote("listCertificates"),
  awaitRouted: remote("awaitRouted"),
  runsElsewhere: remote("runsElsewhere"),
};
const client = new ApiClient(apiAccessOf(config));
const lease = new Lease({
  client,
  key: config.lease,
  identity: host.node,
  nowMs: () => performance.now(),
  isSynced: () => isSynced,
  isIsolated: () => isIsolated,
});
/** Ends the pause between two polls of the Lease. */
let waking = new AbortController();
let isSynced = false;
let isIsolated = false;
let isStopping = false;
let isLeaving = false;
let session: Session | null = null;
/** True if the session started before the replica had caught up. */
let isSessionEarly = false;
/** See `PublisherState.isDecided`. */
let isDecided = false;
let leaseProblems: string[] = [];

parentPort?.on("message", (message: ToThread) => {
  if (message.type === "result") calls.resolve(message.id, message.value);
  else if (message.type === "error") calls.reject(message.id, new Error(message.text));
  else if (message.type === "isolation") isIsolated = message.isIsolated;
  else {
    if (message.type === "synced") isSynced = true;
    else {
      isStopping = true;
      isLeaving = message.isLeaving;
    }
    waking.abort();
  }
});
setInterval(() => {
  const problems = [...leaseProblems, ...(session?.problems() ?? [])];
  post({
    type: "report",
    isLeader: session !== null,
    isCurrent: lease.isHeld && session?.isCurrent === true,
    objects: session?.objectCount ?? 0,
    problems,
    warnings: session?.warnings() ?? [],
  });
}, REPORT_PERIOD_MS);
const settings = createTranslatorSettings(config, host);
void Promise.all([
  awaitValidEndpoints({ client, store, settings }).then(() => null, errorText),
  awaitFirstPublication(() => ({ isDecided, session })),
]).then(([failure]) => post({ type: "checked", failure }));

for (;;) {
  if (isStopping) break;
  waking = new AbortController();
  const mayAcquire = isSynced;
  await pollLease();
  // The peers may have sent outdated objects, which the first audit of a new session corrects.
  if (!lease.isHeld || (isSessionEarly && isSynced)) await endSession();
  if (lease.isHeld && session === null) {
    isSessionEarly = !isSynced;
    session = new Session({
      client,
      store,
      settings,
      kinds: watchedKinds(config.gateway_api),
      claims: new SavedClaims(client, config.lease),
      mayWrite: () => lease.isHeld,
    });
  }
  isDecided ||= mayAcquire || leaseProblems.length > 0;
  await pause(LEASE_POLL_MS, waking.signal);
}
await endSession();
if (isLeaving) await lease.release();
post({ type: "stopped" });

async function pollLease(): Promise<void> {
  const wasHeld = lease.isHeld;
  try {
    // Another host may have published since the Lease lapsed, so the session's state is no longer valid.
    if (!wasHeld) await endSession();
    await lease.poll();
    leaseProblems = [];
  } catch (error) {
    const effect = "the published routes stay as they are";
    leaseProblems = [
      `cannot use the Lease ${config.lease} at the API server, so ${effect}: ${errorText(error)}`,
    ];
  }
}

async function endSession(): Promise<void> {
  await session?.stop();
  session = null;
}
