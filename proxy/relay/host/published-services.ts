/** The relay's copy of the services that its host publishes, so that a connection never waits for the database. */
import { type NamedService, requestTextOf } from "../protocol.ts";
import type { ServiceList } from "../topics.ts";

export class PublishedServices {
  readonly #byRequest = new Map<string, NamedService>();
  readonly #byMachine = new Map<string, readonly NamedService[]>();
  readonly #waiters = new Set<() => void>();

  apply({ isComplete, byMachine }: ServiceList): void {
    if (isComplete) for (const map of [this.#byRequest, this.#byMachine]) map.clear();
    for (const [id, services] of byMachine) {
      for (const old of this.#byMachine.get(id) ?? []) this.#byRequest.delete(requestTextOf(old));
      for (const service of services) this.#byRequest.set(requestTextOf(service), service);
      if (services.length === 0) this.#byMachine.delete(id);
      else this.#byMachine.set(id, services);
    }
    for (const check of this.#waiters) check();
  }

  /** An unknown request waits briefly, because an edge can learn of a machine before this thread does. */
  find(request: string, then: (service: NamedService | undefined) => void): void {
    if (this.#byRequest.has(request)) return then(this.#byRequest.get(request));
    const finish = (): void => {
      clearTimeout(timer);
      this.#waiters.delete(check);
      then(this.#byRequest.get(request));
    };
    const check = (): void => void (this.#byRequest.has(request) && finish());
    const timer = setTimeout(finish, WAIT_MS);
    this.#waiters.add(check);
  }
}

const WAIT_MS = 250;
