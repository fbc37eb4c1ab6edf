/**
 * Decides which idle upstream connection is reused next and which ones are closed. It does no I/O.
 *
 * Each upstream has a LIFO stack. The most recently used connection is the least likely to be
 * stale, and unneeded connections age at the bottom until they expire.
 *
 * A machine may close an idle connection while a request is in transit. If it announces its timeout
 * (`Keep-Alive: timeout=5`, as Node servers do), its connections expire earlier than that.
 *
 * The per-upstream limit applies only to connections that have been idle for a second, so that
 * connections opened for a burst can serve its next requests.
 *
 * An edge can have idle connections to thousands of upstreams, and requests wait for its periodic
 * work. A tick therefore reads only the stacks that are due, and a bounded number of others.
 */

/** The properties of a connection that the pool uses. */
interface Poolable {
  readonly upstream: { readonly machineId: string };
  /** Connections with the same key are interchangeable. */
  readonly poolKey: string;
  /**
   * The keep-alive timeout that the machine announced, in milliseconds, or `Infinity` if it sent
   * none.
   */
  readonly keptIdleMs: number;
  /** Start and expiry of the idle period, in coarse monotonic milliseconds. `put` sets both. */
  idleSinceMs: number;
  idleUntilMs: number;
}

/** The idle connections of one upstream, sorted by expiry with the latest on top. */
interface Stack<Connection> {
  readonly key: string;
  connections: Connection[];
  /** Index in the pool's arrays. */
  slot: number;
}

/** Idle connections by pool key. */
export class IdlePool<Connection extends Poolable> {
  readonly #idleMs: number;
  readonly #perUpstreamMax: number;
  readonly #stackByKey = new Map<string, Stack<Connection>>();
  readonly #stacks: Stack<Connection>[] = [];
  /** For each of `#stacks`, a time before which none of its connections has to be closed. */
  readonly #dueMs: number[] = [];
  /** Index of the stack that `dropGone` checks next. */
  #goneCursor = 0;
  #count = 0;

  /** `idleMs` is the idle time after which a connection expires. */
  constructor(limits: { readonly idleMs: number; readonly perUpstreamMax: number }) {
    this.#idleMs = limits.idleMs;
    this.#perUpstreamMax = limits.perUpstreamMax;
  }

  get count(): number {
    return this.#count;
  }

  /** Returns true if the upstream has an idle connection. */
  has(key: string): boolean {
    return (this.#stackByKey.get(key)?.connections.length ?? 0) > 0;
  }

  /**
   * Removes and returns the connection that expires last, which is usually the most recently used.
   * Null if there is none.
   */
  take(key: string): Connection | null {
    const connection = this.#stackByKey.get(key)?.connections.pop();
    if (connection === undefined) return null;
    this.#count -= 1;
    return connection;
  }

  /**
   * Removes and returns the oldest connection of an arbitrary upstream, or null. Takes O(upstreams)
   * time.
   */
  takeAny(): Connection | null {
    for (const { connections } of this.#stackByKey.values()) {
      const connection = connections.shift();
      if (connection === undefined) continue;
      this.#count -= 1;
      return connection;
    }
    return null;
  }

  /**
   * Adds an idle connection. Returns false if pooling is off or the keep-alive timeout is too
   * short. The caller must then close it.
   */
  put(connection: Connection, nowMs: number): boolean {
    if (this.#perUpstreamMax === 0) return false;
    const idleMs = Math.min(this.#idleMs, connection.keptIdleMs - MARGIN_MS);
    if (idleMs <= 0) return false;
    const key = connection.poolKey;
    const { connections: stack, slot } = this.#stackByKey.get(key) ?? this.#addStack(key);
    connection.idleSinceMs = nowMs;
    connection.idleUntilMs = nowMs + idleMs;
    // Keep the stack sorted by expiry, latest on top. That is almost always the new connection.
    let at = stack.length;
    while (at > 0 && (stack[at - 1] as Connection).idleUntilMs > connection.idleUntilMs) at -= 1;
    if (at === stack.length) stack.push(connection);
    else stack.splice(at, 0, connection);
    const dueMs = stack.length > this.#perUpstreamMax ? nowMs : connection.idleUntilMs;
    if (dueMs < (this.#dueMs[slot] as number)) this.#dueMs[slot] = dueMs;
    this.#count += 1;
    return true;
  }

  /** Removes a connection that has closed. Returns false if it was not in the pool. */
  remove(connection: Connection): boolean {
    const stack = this.#stackByKey.get(connection.poolKey)?.connections;
    const at = stack?.indexOf(connection) ?? -1;
    if (stack === undefined || at < 0) return false;
    stack.splice(at, 1);
    this.#count -= 1;
    return true;
  }

  /**
   * Removes and returns the connections of deleted upstreams, for the caller to close. It checks a
   * limited number of upstreams, and the next call continues with the others.
   */
  dropGone(isGone: (upstream: Connection["upstream"]) => boolean): Connection[] {
    const taken: Connection[] = [];
    for (let left = Math.min(this.#stacks.length, GONE_CHECKS_MAX); left > 0; left -= 1) {
      if (this.#goneCursor >= this.#stacks.length) this.#goneCursor = 0;
      const stack = this.#stacks[this.#goneCursor++] as Stack<Connection>;
      const last = stack.connections.at(-1);
      if (last === undefined || !isGone(last.upstream)) continue;
      const before = stack.connections;
      stack.connections = [];
      for (const one of before) (isGone(one.upstream) ? taken : stack.connections).push(one);
    }
    this.#count -= taken.length;
    return taken;
  }

  /**
   * Removes and returns connections that have expired or exceed the limit, for the caller to close.
   */
  expire(nowMs: number): Connection[] {
    const taken: Connection[] = [];
    // Removing a stack moves the last one into its slot, so iterate backwards.
    for (let slot = this.#dueMs.length - 1; slot >= 0; slot -= 1) {
      if ((this.#dueMs[slot] as number) <= nowMs) taken.push(...this.#expireStack(slot, nowMs));
    }
    this.#count -= taken.length;
    return taken;
  }

  clear(): Connection[] {
    const taken = this.#stacks.splice(0).flatMap(({ connections }) => connections);
    this.#stackByKey.clear();
    this.#dueMs.length = 0;
    this.#count = 0;
    return taken;
  }

  /**
   * Removes and returns one upstream's expired and surplus connections. It is a separate method, because a
   * closure in the loop of `expire` would cause an allocation for every upstream.
   */
  #expireStack(slot: number, nowMs: number): Connection[] {
    const stack = this.#stacks[slot] as Stack<Connection>;
    const { connections } = stack;
    const over = connections.length - this.#perUpstreamMax;
    const firstKept = connections.findIndex(
      ({ idleSinceMs, idleUntilMs }, at) =>
        nowMs < idleUntilMs && (at >= over || nowMs - idleSinceMs < UNUSED_MS),
    );
    const expired = connections.splice(0, firstKept < 0 ? connections.length : firstKept);
    const oldest = connections[0];
    if (oldest === undefined) this.#removeStack(stack);
    else if (connections.length <= this.#perUpstreamMax) this.#dueMs[slot] = oldest.idleUntilMs;
    return expired;
  }

  #addStack(key: string): Stack<Connection> {
    const stack: Stack<Connection> = { key, connections: [], slot: this.#stacks.length };
    this.#stackByKey.set(key, stack);
    this.#stacks.push(stack);
    this.#dueMs.push(Infinity);
    return stack;
  }

  #removeStack({ key, slot }: Stack<Connection>): void {
    this.#stackByKey.delete(key);
    const last = this.#stacks.pop() as Stack<Connection>;
    const lastDueMs = this.#dueMs.pop() as number;
    if (last.slot === slot) return;
    last.slot = slot;
    this.#stacks[slot] = last;
    this.#dueMs[slot] = lastDueMs;
  }
}

/** Upstreams per call of `dropGone`. At ten calls per second, 10,000 upstreams take eight seconds. */
const GONE_CHECKS_MAX = 128;

/**
 * Idle time before a connection counts against the limit. It is longer than the gap between two
 * waves of requests.
 */
const UNUSED_MS = 1_000;
/**
 * Safety margin before the machine's timeout. Its timer started one network delay earlier, and the
 * next request takes another.
 */
const MARGIN_MS = 1_000;
