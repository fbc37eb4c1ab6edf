/**
 * Starts HTTP/3 in an edge process, and steers new connections to its threads. The supervisor lends
 * the process one UDP socket per thread (`watchdog/supervisor/http3-sockets.ts`). If anything is
 * missing, the process logs the reason and serves only TCP.
 */
import { getSystemErrorName } from "node:util";
import { raiseCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { type Result, failure, success } from "#base/result.ts";
import type { Http3Status } from "#replica/admin/admin-commands.ts";
import type { Http3Grant } from "#watchdog/supervisor/http3-sockets.ts";
import type { DataPlane } from "../data-plane/data-plane.ts";
import type { Http3Socket } from "../data-plane/http3-service.ts";
import { CONNECTION_ID_MARKER, type Http3Binding, loadHttp3Binding } from "../http3/binding.ts";
import { steeringProgram } from "../listeners/core/steering-program.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { loadHttp3Secret } from "./http3-secret.ts";

interface Http3SteeringOptions {
  readonly effective: Pick<EffectiveConfig, "http3AddonPath" | "stateFolder">;
  /** Null if the process has no supervisor. */
  readonly grant: Http3Grant | null;
  readonly log: Logger;
}

/** There is one instance per process, on the main thread. */
export class Http3Steering {
  status: Http3Status = { state: "starting" };
  readonly #options: Http3SteeringOptions;
  #binding: Http3Binding | null = null;
  /** The sockets by thread, starting with the main thread. Empty unless HTTP/3 works. */
  #sockets: readonly Http3Socket[] = [];
  #threadCount = 1;

  constructor(options: Http3SteeringOptions) {
    this.#options = options;
  }

  /** Returns the socket of a thread, where 0 is the main thread, or null if it has none. */
  socketOf(thread: number): Http3Socket | null {
    return this.#sockets[thread] ?? null;
  }

  /** Serves HTTP/3 on the main thread, which receives all new connections until `includeAllThreads`. */
  async start(plane: Pick<DataPlane, "listenForHttp3">): Promise<void> {
    const sockets = this.#planSockets();
    if (!sockets.ok) return this.#giveUp(sockets.error);
    const [first] = (this.#sockets = sockets.value);
    if (first === undefined) return;
    try {
      this.#binding = loadHttp3Binding(first.addonPath);
      await plane.listenForHttp3(first, () => this.#attach());
      this.status = { state: "serving", threads: this.#threadCount };
    } catch (error) {
      this.#giveUp(errorText(error));
    }
  }

  /** Spreads new connections over all threads. Call it when they are listening. */
  includeAllThreads({ isActive }: { readonly isActive: boolean }): void {
    this.#threadCount = this.#sockets.length;
    if (isActive) this.reclaim();
  }

  /** Steers new connections to this process, which another process may have changed in a failed upgrade. */
  reclaim(): void {
    try {
      this.#attach();
      if (this.#sockets.length > 0) this.status = { state: "serving", threads: this.#threadCount };
    } catch (error) {
      const text = `new HTTP/3 connections may not reach this process: ${errorText(error)}`;
      this.status = { state: "unavailable", reason: `${text}; run \`patina upgrade\`` };
      this.#options.log.error("http3-steering-failed", this.status.reason);
    }
  }

  #attach(): void {
    const [first] = this.#sockets;
    if (first === undefined || this.#binding === null) return;
    const rules = { marker: CONNECTION_ID_MARKER, firstIndex: first.steeringByte };
    const program = steeringProgram({ ...rules, count: this.#threadCount });
    const errno = this.#binding.attachSteering(first.fd, program);
    if (errno === 0) return;
    const name = getSystemErrorName(errno);
    const hint = name === "EINVAL" ? "; a socket unit needs ReusePort=true" : "";
    throw new Error(`the kernel rejected the BPF program that steers packets (${name})${hint}`);
  }

  #planSockets(): Result<Http3Socket[], string> {
    const { effective, grant, log } = this.#options;
    const addonPath = effective.http3AddonPath;
    if (addonPath === undefined) return failure(NO_ADDON);
    if (grant === null) return failure("no supervisor has provided its UDP sockets");
    if ("problem" in grant) return failure(grant.problem);
    const secret = loadHttp3Secret(effective.stateFolder, log);
    return success(
      grant.fds.map((fd, at) => ({ fd, steeringByte: grant.firstIndex + at, secret, addonPath })),
    );
  }

  #giveUp(reason: string): void {
    this.#sockets = [];
    this.status = { state: "unavailable", reason };
    const text = `HTTP/3 is unavailable, so clients use TCP: ${reason}`;
    raiseCondition(
      this.#options.log,
      "http3-unavailable",
      `unavailable: ${reason}; clients use TCP instead of HTTP/3`,
    );
    this.#options.log.warn?.("http3-unavailable", text);
  }
}

const NO_ADDON =
  "the HTTP/3 addon is disabled or could not be built; `patina --version` prints any build error";
