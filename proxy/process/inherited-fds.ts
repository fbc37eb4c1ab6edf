/** Parses the description of the file descriptors that the supervisor passes to an edge process. */
import { PatinaError } from "#base/errors.ts";
import type { Http3Grant } from "#watchdog/supervisor/http3-sockets.ts";
import type { ListenFds } from "../data-plane/data-plane.ts";
import { duplicateFd, sharedAddon } from "./shared-addon.ts";

/**
 * The sockets and the pipe inherited from the supervisor. Fields are null or empty without a
 * supervisor.
 */
export interface InheritedFds {
  readonly beat: number | null;
  /** Node's IPC channel for the relay's messages. Null unless the supervisor runs the relay. */
  readonly relay: number | null;
  /** One socket per HTTP proxy thread. */
  readonly http: readonly number[];
  readonly https: readonly number[];
  /** Null if HTTP/3 is off. */
  readonly http3: Http3Grant | null;
  /** One socket per address of `[proxy.tcp]`, which all threads share. */
  readonly tcp: readonly number[];
  /**
   * Several consecutive descriptors for each API address, because each replica closes the one it
   * used.
   */
  readonly api: readonly number[];
  /** Duplicates of each listener's sockets except the first, for use by replacement threads. */
  readonly spares: { readonly http?: readonly number[]; readonly https?: readonly number[] };
  /** Names of the listeners whose sockets belong to the service manager. */
  readonly passed: readonly string[];
  /** Whether the visitors' sockets refuse connections because the edge has been off for long. */
  readonly isReturning: boolean;
}

/** Parses the value of `PATINA_FDS`. */
export function inheritedFds(text: string | undefined): InheritedFds {
  const fds = JSON.parse(text ?? "{}") as Partial<InheritedFds>;
  return {
    beat: fds.beat ?? null,
    relay: fds.relay ?? null,
    http: fds.http ?? [],
    https: fds.https ?? [],
    http3: fds.http3 ?? null,
    tcp: fds.tcp ?? [],
    api: fds.api ?? [],
    spares: fds.spares ?? {},
    passed: fds.passed ?? [],
    isReturning: fds.isReturning ?? false,
  };
}

/**
 * Returns descriptors for a thread that will close them. They are copies if possible, so that the originals
 * remain available for a later thread. Otherwise `isLast` is true, and the originals must not be used again.
 */
export function lendFds<Fd extends number | null>(
  fds: readonly Fd[],
): { readonly fds: (Fd | number)[]; readonly isLast: boolean } {
  const lent = fds.map((fd) => (fd === null ? fd : (duplicateFd(fd) ?? fd)));
  return { fds: lent, isLast: lent.some((fd, at) => fd !== null && fd === fds[at]) };
}

/** Sets whether the visitors' sockets keep other servers off their ports while they do not listen. */
export function reservePorts({ http, https, tcp }: InheritedFds, isReserved: boolean): void {
  for (const fd of [...http, ...https, ...tcp]) sharedAddon()?.reservePort(fd, isReserved ? 1 : 0);
}

/** Hands out the API's descriptors to successive replicas, and copies of the last one. */
export class ApiSockets {
  readonly #fds: readonly number[];
  readonly #addresses: number;
  #taken = 0;

  /** `addresses` is the number of API addresses. */
  constructor({ api }: Pick<InheritedFds, "api">, addresses: number) {
    this.#fds = api;
    this.#addresses = addresses;
  }

  /**
   * Returns one descriptor per address, or an empty list if the replica must bind the addresses
   * itself. Throws `INTERNAL` if no descriptors are left.
   */
  take(): readonly number[] {
    const openings = this.#fds.length / this.#addresses;
    if (openings === 0) return [];
    if (this.#taken === openings) {
      throw new PatinaError(
        "INTERNAL",
        `cannot reopen the API: all ${openings} copies of its listening socket that this` +
          " process inherited have been used",
      );
    }
    const own = this.#fds.filter((_, at) => at % openings === this.#taken);
    const { fds, isLast } = this.#taken < openings - 1 ? { fds: own, isLast: true } : lendFds(own);
    if (isLast) this.#taken += 1;
    return fds;
  }
}

/**
 * Returns the spare descriptors of an HTTP proxy thread, where index 0 is the first thread after
 * the main one. Returns null unless every listener has a spare.
 */
export function spareOf(
  { spares, https: all, tcp }: InheritedFds,
  index: number,
): ListenFds | null {
  const http = spares.http?.[index] ?? null;
  const https = spares.https?.[index] ?? null;
  return http === null || (https === null && all.length > 0) ? null : { http, https, tcp };
}
