/** Runs the HTTP/3 listener of one thread, and records whether responses may advertise it. */
import { setTimeout as sleep } from "node:timers/promises";
import { BROWSER_LAG_MS_MAX } from "../http2/core/goaway-schedule.ts";
import type { Http3Listener, Http3ListenerOptions } from "../http3/http3-listener.ts";

/** A thread's UDP socket, and the values that all threads share. */
export interface Http3Socket extends Pick<
  Http3ListenerOptions,
  "fd" | "steeringByte" | "secret" | "handshakeLimits" | "resetDelayMs"
> {
  readonly addonPath: string;
}

export class Http3Service {
  /** Whether the thread accepts HTTP/3 connections. The Alt-Svc filter reads it. */
  isListening = false;
  /** Whether the process that this one has replaced may still be moving browsers off its connections. */
  isTakingOver = false;
  #listener: Http3Listener | null = null;
  #isStopped = false;
  #isRefusing = false;

  /**
   * Starts the listener, unless `stop` is called first. `steer` runs just before that, and must
   * direct packets to the socket. Rejects if the addon or the socket cannot be used. With `refuses`, the
   * listener refuses all connections until the next call replaces it.
   */
  async start(
    options: Http3Socket & Omit<Http3ListenerOptions, "binding"> & { readonly refuses: boolean },
    steer: () => void,
  ): Promise<void> {
    // An edge without HTTP/3 never loads these modules.
    const { loadHttp3Binding } = await import("../http3/binding.ts");
    const { Http3Listener } = await import("../http3/http3-listener.ts");
    if (this.#isStopped) return;
    steer();
    this.#listener?.close();
    this.#listener = new Http3Listener({
      ...options,
      binding: loadHttp3Binding(options.addonPath),
    });
    if (options.refuses) this.#listener.refuse();
    this.isListening = !options.refuses;
  }

  /** Sets `isTakingOver` for a limited time. Call it when the previous process starts to drain. */
  takeOver(): void {
    this.isTakingOver = true;
    setTimeout(() => (this.isTakingOver = false), TAKEOVER_MS).unref();
  }

  /** Refuses or ignores new connections, and keeps serving the open ones. */
  stop({ refuses }: { readonly refuses: boolean }): void {
    this.#isStopped = true;
    this.isListening = false;
    this.#isRefusing = refuses;
    if (refuses) this.#listener?.refuse();
    else this.#listener?.stop();
  }

  /** Closes the listener. One that refuses clients first waits for `isOver`. Call it after the engine has drained. */
  async closeAfter(isOver: () => boolean): Promise<void> {
    if (this.#listener === null) return;
    while (this.#isRefusing && !isOver()) await sleep(POLL_MS);
    this.#listener.close();
  }
}

/** Longer than both phases of the previous process's `GoAwaySchedule`. */
const TAKEOVER_MS = BROWSER_LAG_MS_MAX + 3_000;
const POLL_MS = 20;
