/**
 * Limits the number of running checks, so that no app can delay the checks of another.
 *
 * Every app has slots of its own, which no other app can use. Beyond those, it borrows from a shared pool.
 * When a shared slot becomes free, the apps that are waiting get it in turn.
 */

export interface SlotLimits {
  readonly perApp: number;
  readonly shared: number;
}

interface AppSlots<Item> {
  readonly id: string;
  running: number;
  /** Items waiting for a slot, in the order in which they became due. */
  readonly waiting: Set<Item>;
}

export class CheckSlots<Item> {
  readonly #limits: SlotLimits;
  /** Apps that have running or waiting items. */
  readonly #appById = new Map<string, AppSlots<Item>>();
  /** Apps that have waiting items, in round-robin order. */
  readonly #waitingApps = new Set<AppSlots<Item>>();
  #borrowed = 0;

  constructor(limits: SlotLimits) {
    this.#limits = limits;
  }

  /** Returns true if the item can run now. Otherwise it waits until `release` returns it. */
  acquire(appId: string, item: Item): boolean {
    const app = this.#appById.get(appId) ?? { id: appId, running: 0, waiting: new Set() };
    this.#appById.set(appId, app);
    if (app.running < this.#limits.perApp || this.#borrowed < this.#limits.shared) {
      this.#occupy(app);
      return true;
    }
    app.waiting.add(item);
    this.#waitingApps.add(app);
    return false;
  }

  /** Frees one of the app's slots. Returns the waiting item that gets it, if any. */
  release(appId: string): Item | undefined {
    const app = this.#appById.get(appId);
    if (app === undefined) return undefined;
    app.running -= 1;
    const wasBorrowed = app.running >= this.#limits.perApp;
    if (wasBorrowed) this.#borrowed -= 1;
    const [next] = wasBorrowed ? this.#waitingApps : [app];
    const [item] = next?.waiting ?? [];
    if (next !== undefined && item !== undefined) {
      this.#occupy(next);
      next.waiting.delete(item);
      this.#waitingApps.delete(next);
      if (next.waiting.size > 0) this.#waitingApps.add(next);
    }
    if (app.running === 0) this.#appById.delete(appId);
    return item;
  }

  /** Removes an item if it is waiting. */
  withdraw(appId: string, item: Item): void {
    const app = this.#appById.get(appId);
    if (app?.waiting.delete(item) === true && app.waiting.size === 0) this.#waitingApps.delete(app);
  }

  #occupy(app: AppSlots<Item>): void {
    if (app.running >= this.#limits.perApp) this.#borrowed += 1;
    app.running += 1;
  }
}
