/**
 * Keeps an edge's recent slow and failed requests in memory. Server errors have a separate pool, so that
 * routine rejections cannot displace them.
 */
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { QueuedRequest, RecordedRequest } from "../../../data-plane/request-types.ts";

interface RequestStoreOptions {
  /** One `RecordRing` for each data plane. Each record is a `QueuedRequest` in JSON. */
  readonly rings: readonly SharedArrayBuffer[];
  readonly slowMs: number;
  readonly node: string;
}

export class RequestStore {
  readonly slowMs: number;
  readonly node: string;
  /** Receives each request when it is collected. */
  onRequest: ((request: RecordedRequest) => void) | undefined;
  readonly #rings: readonly RecordRing[];
  readonly #serverErrors = new RequestPool();
  readonly #others = new RequestPool();
  readonly #timer: PeriodicTask;

  constructor({ rings, slowMs, node }: RequestStoreOptions) {
    this.slowMs = slowMs;
    this.node = node;
    this.#rings = rings.map((memory) => new RecordRing(memory));
    this.#timer = repeat(COLLECT_MS, () => this.#collect());
  }

  /** Returns all stored requests, newest first. */
  list(): RecordedRequest[] {
    this.#collect();
    const all = [...this.#others.list(), ...this.#serverErrors.list()].reverse();
    return all.sort((one, other) => Number(one.time < other.time) - Number(one.time > other.time));
  }

  close(): void {
    this.#timer.stop();
  }

  #collect(): void {
    for (const record of this.#rings.flatMap((ring) => ring.takeAll()))
      this.#add(JSON.parse(DECODER.decode(record)) as QueuedRequest);
  }

  #add({ group, request }: QueuedRequest): void {
    (request.isServerError === true ? this.#serverErrors : this.#others).add(group, request);
    this.onRequest?.(request);
  }
}

/** A full pool evicts from its largest group, so an app with many failures cannot displace other apps. */
class RequestPool {
  /** Each group is in the order of arrival. The group that has changed last comes last. */
  readonly #requestsByGroup = new Map<string, RecordedRequest[]>();
  #count = 0;

  list(): RecordedRequest[] {
    return [...this.#requestsByGroup.values()].flat();
  }

  add(group: string, request: RecordedRequest): void {
    const requests = this.#requestsByGroup.get(group) ?? [];
    this.#requestsByGroup.delete(group);
    this.#requestsByGroup.set(group, requests);
    requests.push(request);
    this.#count += 1;
    if (requests.length > PER_GROUP_MAX) this.#evictFrom(group);
    else if (this.#count > REQUESTS_MAX) this.#evictFrom(this.#largestGroup());
  }

  /** Among groups of equal size, returns the one that has been unchanged for the longest. */
  #largestGroup(): string {
    let largest = "";
    let size = 0;
    for (const [group, { length }] of this.#requestsByGroup) {
      if (length > size) {
        largest = group;
        size = length;
      }
    }
    return largest;
  }

  #evictFrom(group: string): void {
    const requests = this.#requestsByGroup.get(group) ?? [];
    requests.shift();
    this.#count -= 1;
    if (requests.length === 0) this.#requestsByGroup.delete(group);
  }
}

/** Maximum number of requests in a pool, which use about 2 MiB. */
export const REQUESTS_MAX = 2_000;
const PER_GROUP_MAX = 100;
const COLLECT_MS = 1_000;
const DECODER = new TextDecoder();
