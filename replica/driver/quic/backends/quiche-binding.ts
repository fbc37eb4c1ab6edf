/**
 * Loads quiche's native binding so that no two threads of a process share an instance of the library.
 *
 * The binding is built with napi-rs 2.10, which sets a static flag when any thread that has loaded it
 * exits. From then on, it never releases a buffer that is passed to it, in any thread. The dynamic
 * loader gives each file its own static variables, so every thread after the first loads a copy.
 */
import { copyFile, mkdtempDisposable } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import type { quiche } from "@matrixai/quic/native/index.js";
import { errorText } from "#base/errors.ts";
import type { BackendOptions } from "../options.ts";

export type Quiche = typeof quiche;

let loading: Promise<Quiche> | undefined;

/** Lets the threads that start after this call count their loads. The main thread calls it once. */
export function shareQuicheLoads(): void {
  setEnvironmentData(KEY, new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT)));
}

/**
 * Returns this thread's instance of the binding. Rejects if the platform has none, or if the thread
 * cannot have a separate instance and `hasAlternative` is true.
 */
export function loadQuiche(hasAlternative: boolean, log: BackendOptions["log"]): Promise<Quiche> {
  return (loading ??= load(hasAlternative, log));
}

async function load(hasAlternative: boolean, log: BackendOptions["log"]): Promise<Quiche> {
  const loads = getEnvironmentData(KEY) as Int32Array | undefined;
  const earlierLoads = loads === undefined ? 0 : Atomics.add(loads, 0, 1);
  if (earlierLoads === 0) return await loadOriginal();
  if (hasAlternative && earlierLoads >= INSTANCES_MAX)
    throw new Error(`this process has already loaded it ${INSTANCES_MAX} times`);
  try {
    return await loadCopy();
  } catch (thrown) {
    if (hasAlternative) throw thrown;
    const shared = await loadOriginal();
    log?.warn?.(
      "quiche-shared",
      `a copy of the QUIC library cannot be loaded from ${tmpdir()} (${errorText(thrown)}), so this` +
        " process can leak memory with every gossip packet; set TMPDIR to a writable directory" +
        " that is not mounted with noexec, and restart Patina",
    );
    return shared;
  }
}

async function loadOriginal(): Promise<Quiche> {
  return (await import("@matrixai/quic/native/index.js")).quiche;
}

async function loadCopy(): Promise<Quiche> {
  const { resolve } = createRequire(import.meta.resolve("@matrixai/quic/native/index.js"));
  const original = resolve(`@matrixai/quic-${process.platform}-${process.arch}`);
  await using directory = await mkdtempDisposable(join(tmpdir(), "patina-quiche-"));
  const copy = join(directory.path, "quiche.node");
  await copyFile(original, copy);
  const module = { exports: {} as Quiche };
  process.dlopen(module, copy);
  return module.exports;
}

const KEY = "patina.quicheLoads";
/** An instance cannot be unloaded. It retains its file of 3 MB, and an idle thread for each core. */
const INSTANCES_MAX = 8;
