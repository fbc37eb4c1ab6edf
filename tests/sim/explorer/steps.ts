/**
 * The steps of the explorer, and the enumeration of their sequences.
 *
 * All hosts are stopped between two steps, so the cluster's state consists of three disks. A step starts
 * the hosts that it names, and the first of them acts.
 *
 * | Step | Effect |
 * |---|---|
 * | `put ab` | Host a moves its route and adds another, while b is running |
 * | `delete a` | Host a deletes its route, while no other host is running |
 * | `crash ab` | Like `put`, but a power failure then removes the write from a's disk |
 * | `sync ab` | The hosts run until nothing changes |
 * | `interrupt cab` | Host c offers its data and a snapshot, but dies before it has sent either |
 * | `wipe a` | Host a gets an empty disk |
 * | `rollback a 2` | Host a gets a copy of the disk that it had after the second step |
 *
 * Copying changes nothing, so it is not a step: every earlier disk is available to a rollback.
 */

export const HOSTS = ["a", "b", "c"] as const;
export type HostName = (typeof HOSTS)[number];

export interface Step {
  readonly kind: (typeof KINDS)[number];
  readonly hosts: readonly [HostName, ...HostName[]];
  /** For a rollback, the number of steps after which the copy was taken. */
  readonly copy?: number;
}

/** Limits on the steps that follow the prefix. A crash is both a write and a fault. */
export interface Bound {
  readonly steps: number;
  readonly writes: number;
  readonly faults: number;
  /** Maximum number of hosts that write, including those of the prefix. Each host has its own routes. */
  readonly writers: number;
  readonly kinds: readonly Step["kind"][];
}

export function formatSteps(steps: readonly Step[]): string {
  const format = ({ kind, hosts, copy }: Step) => `${kind} ${hosts.join("")} ${copy ?? ""}`.trim();
  return steps.map(format).join(", ");
}

/** Parses the result of `formatSteps`. Returns null if a step is invalid. */
export function parseSteps(text: string): Step[] | null {
  const steps: Step[] = [];
  for (const part of text.split(",").filter((one) => one.trim() !== "")) {
    const step = stepsAfter(steps.length).find((one) => formatSteps([one]) === part.trim());
    if (step === undefined) return null;
    steps.push(step);
  }
  return steps;
}

/**
 * Returns the sequences within the bound that start with `prefix`, shortest first. Of those that lead to
 * the same disks, only the first is returned: they differ in the names of the hosts, in the order of steps
 * without a common host, or in steps that a wipe or a rollback has erased. `total` counts them all.
 */
export function enumerate(prefix: readonly Step[], bound: Bound) {
  const terms = new Map<string, number>();
  const checked = new Set<string>();
  const expanded = new Set<string>();
  const sequences: Step[][] = [];
  let level = [[...prefix]];
  for (let length = 1; length <= bound.steps; length += 1) {
    const next: Step[][] = [];
    for (const steps of level.flatMap((one) => extensionsOf(one, prefix.length, bound))) {
      const { disks, future } = describe(steps, terms);
      if (!checked.has(disks)) sequences.push(steps);
      if (!expanded.has(future)) next.push(steps);
      checked.add(disks);
      expanded.add(future);
    }
    level = next;
  }
  return { sequences, total: count([...prefix], prefix.length, bound) };
}

export function isWrite({ kind }: Step): boolean {
  return kind === "put" || kind === "delete" || kind === "crash";
}

function isFault({ kind }: Step): boolean {
  return kind !== "put" && kind !== "delete" && kind !== "sync";
}

function count(steps: Step[], from: number, bound: Bound): number {
  if (steps.length - from === bound.steps) return 0;
  return extensionsOf(steps, from, bound).reduce(
    (sum, one) => sum + 1 + count(one, from, bound),
    0,
  );
}

function extensionsOf(steps: readonly Step[], from: number, bound: Bound): Step[][] {
  const isWithin = (all: readonly Step[]): boolean => {
    const added = all.slice(from);
    const writes = added.filter(isWrite);
    const writers = new Set(all.filter(isWrite).map(({ hosts }) => hosts[0])).size;
    const faults = added.filter(isFault).length;
    return writes.length <= bound.writes && writers <= bound.writers && faults <= bound.faults;
  };
  return stepsAfter(steps.length)
    .filter(({ kind }) => bound.kinds.includes(kind))
    .map((step) => [...steps, step])
    .filter(isWithin);
}

/** Returns every step that can follow `length` others. */
function stepsAfter(length: number): Step[] {
  return HOSTS.flatMap((host): Step[] => {
    const others = HOSTS.filter((other) => other !== host);
    const company = [...others.map((other) => [other]), others];
    const steps = (kind: Step["kind"], groups: readonly HostName[][]): Step[] =>
      groups.map((group) => ({ kind, hosts: [host, ...group] }));
    return [
      ...WRITES.flatMap((kind) => steps(kind, [[], ...company])),
      ...steps(
        "sync",
        company.filter((group) => group.every((other) => other > host)),
      ),
      ...steps("interrupt", company),
      ...steps("wipe", [[]]),
      ...Array.from({ length }, (_, copy): Step => ({ kind: "rollback", hosts: [host], copy })),
    ];
  });
}

/**
 * Identifies the disks after a sequence, and all that its continuations depend on. Each disk is numbered
 * by the steps that have produced it, and the hosts are renamed so that the result is smallest.
 */
function describe(steps: readonly Step[], terms: Map<string, number>) {
  const variants = ORDERS.map((order) => {
    const termOf = (text: string): number => terms.getOrInsert(text, terms.size);
    const history = [order.map((_, at) => termOf(`initial ${at}`))];
    for (const [at, { kind, hosts, copy = 0 }] of steps.entries()) {
      const disks = [...history[at]!];
      const [first = 0, ...others] = hosts.map((host) => order.indexOf(host));
      const sorted = (list: number[]): number[] => list.toSorted((a, b) => a - b);
      const members = kind === "sync" ? sorted([first, ...others]) : [first, ...sorted(others)];
      // Writes differ in their values, so a repeated one does not restore an erased disk.
      const writes = steps.slice(0, at).filter((one) => isWrite(one) && one.hosts[0] === hosts[0]);
      const ordinal = isWrite(steps[at]!) ? writes.length : 0;
      const event = `${kind} ${ordinal} ${members.map((host) => disks[host]).join()}`;
      if (kind === "wipe") disks[first] = termOf(`empty ${first}`);
      else if (kind === "rollback") disks[first] = history[copy]![first]!;
      else for (const host of members) disks[host] = termOf(`${event} ${host}`);
      history.push(disks);
    }
    const copies = order.map((_, host) => [...new Set(history.map((disks) => disks[host]))].join());
    const disks = history.at(-1)!.join();
    return { disks, future: [disks, ...copies, steps.filter(isFault).length].join(" ") };
  });
  const least = (key: "disks" | "future") => variants.map((one) => one[key]).toSorted()[0]!;
  return { disks: least("disks"), future: least("future") };
}

const WRITES = ["put", "delete", "crash"] as const;
export const KINDS = [...WRITES, "sync", "interrupt", "wipe", "rollback"] as const;
const ORDERS = ["abc", "acb", "bac", "bca", "cab", "cba"].map((order) => order.split(""));
