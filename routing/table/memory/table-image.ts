/**
 * Saves and restores an image of the routing table's memory, which an edge loads at its next
 * startup.
 *
 * | Part | Contents |
 * |---|---|
 * | memory | all records, up to the highest offset ever allocated |
 * | waiting | freed chunks that a reader could still access, as alternating offsets and size classes |
 * | generations | the version of each service slot |
 * | hosts | the host slots, without their SWIM status |
 *
 * In-flight requests are not saved. Saving and loading copy raw memory and run no code per row.
 */
import { type Result, failure, success } from "#base/result.ts";
import { HostCells } from "../cells/host-cells.ts";
import * as layout from "./layout.ts";
import { ServiceCells, type ServiceCellsPlan } from "../cells/service-cells.ts";
import { FORMAT, ROOT, TableMemory } from "./table-memory.ts";
import { hashText } from "./texts.ts";

/** The shared buffers that a routing table's memory image is saved from or loaded into. */
interface TableBuffers {
  readonly memory: SharedArrayBuffer;
  readonly cells: ServiceCellsPlan;
  readonly hosts: SharedArrayBuffer;
}

/** Metadata of a routing table image. */
export interface ImageMetadata {
  /** Hash of the memory layout. An image can be loaded only by a build with the same hash. */
  readonly layout: number;
  /** Length of each part, in bytes. */
  readonly lengths: readonly number[];
  /** Number of machines that have a `machines` row. */
  readonly machines: number;
}

/**
 * A routing table image. It refers to live memory, so it is valid only until the table's next
 * change.
 */
export interface TableImage extends ImageMetadata {
  readonly parts: readonly Uint8Array[];
}

/**
 * Captures a memory image of the routing table. Only the thread that builds it may call it, and
 * only between changes.
 */
export function imageOf(plan: TableBuffers, memory: TableMemory): TableImage {
  const parts = [
    memory.bytes.subarray(0, memory.end * 4),
    ...[
      memory.waiting(),
      new ServiceCells(plan.cells).generations(),
      new HostCells(plan.hosts).copy(),
    ].map((words) => new Uint8Array(words.buffer)),
  ];
  const lengths = parts.map(({ byteLength }) => byteLength);
  return {
    layout: layoutOf(memory.words[ROOT.revisions] !== 0, memory.words[ROOT.routes] !== 0),
    lengths,
    machines: memory.words[ROOT.machineRows] as number,
    parts,
  };
}

/** Loads a saved routing table into memory that no thread is reading or writing yet. */
export class ImageLoad {
  /** Destination buffers, which the caller fills with the image's parts in order. */
  readonly parts: readonly Uint8Array[];
  readonly #plan: TableBuffers;
  readonly #memory: TableMemory;
  readonly #salt;

  private constructor(plan: TableBuffers, { lengths }: ImageMetadata) {
    this.#plan = plan;
    this.#memory = new TableMemory(plan.memory);
    this.#salt = this.#memory.salt;
    const [inPlace = 0, ...others] = lengths;
    this.parts = [
      this.#memory.bytes.subarray(0, inPlace),
      ...others.map((bytes) => new Uint8Array(bytes)),
    ];
  }

  /**
   * Starts loading an image. If the image is incompatible or too large, returns the reason and
   * leaves the memory unchanged.
   */
  static begin(plan: TableBuffers, facts: ImageMetadata): Result<ImageLoad, string> {
    if (!LAYOUTS.includes(facts.layout))
      return failure("the saved table uses an incompatible memory layout");
    const { memory, cells, hosts } = plan;
    const limits = [memory, memory, cells.share, hosts].map(({ byteLength }) => byteLength);
    const isFit =
      facts.lengths.length === limits.length &&
      facts.lengths.every((length, at) => length <= (limits[at] as number));
    if (!isFit)
      return failure(`the saved table exceeds the configured limits (${memory.byteLength} bytes)`);
    return success(new ImageLoad(plan, facts));
  }

  /**
   * Completes the load after all parts have been filled and verified. The table can then be read
   * and updated.
   */
  finish(): void {
    const [, waiting, generations, hosts] = this.parts.map(({ buffer }) => buffer);
    this.#memory.reclaim(new Int32Array(waiting as ArrayBuffer));
    new ServiceCells(this.#plan.cells).adopt(new Int32Array(generations as ArrayBuffer));
    new HostCells(this.#plan.hosts).adopt(new Int32Array(hosts as ArrayBuffer));
  }

  /** Discards a corrupt or incomplete load and resets the memory to an empty table. */
  abandon(): void {
    this.#memory.clear(this.#salt);
  }
}

/**
 * Fingerprint of the record layouts, the string hash function and the byte order. It includes the
 * names in `ROOT` and `layout.ts`, so renaming one invalidates saved images.
 */
function fingerprintOf(roots: object): number {
  return hashText(
    JSON.stringify([FORMAT, roots, layout, ...new Uint8Array(new Int32Array([1]).buffer)]),
    1,
    2,
  );
}

/**
 * A table without the optional indexes is interchangeable with that of a build that lacks them. Such a
 * build must not load a table that has one, because it would change the table without updating the index.
 * `suspensionSerial` only notifies readers, so a build that lacks it can load the table.
 */
function layoutOf(hasDirectory: boolean, hasRouteIndex: boolean): number {
  const { addresses, revisions, routes, suspensionSerial: _notice, ...required } = ROOT;
  return fingerprintOf({
    ...required,
    ...(hasDirectory && { addresses, revisions }),
    ...(hasRouteIndex && { routes }),
  });
}

const LAYOUTS = [false, true].flatMap((one) => [layoutOf(one, false), layoutOf(one, true)]);
