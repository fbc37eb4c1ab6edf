/**
 * SeaHash, a fast non-cryptographic hash function.
 *
 * The input is split into 8-byte blocks, with the last block zero-padded, and the blocks are mixed
 * into four 64-bit lanes in rotation. The lanes and the length are then folded into one value. The
 * hash is unkeyed, so an attacker can construct input with any given hash.
 *
 * JavaScript numbers do not support 64-bit arithmetic, so the loop is a 250-byte WebAssembly
 * module. That is five times as fast as using 32-bit halves (0.35 us instead of 1.7 us for 1,341
 * bytes), and far faster than `bigint`.
 *
 * See docs/internals/wire-protocol.md for how Corrosion uses this hash.
 */

/**
 * Hashes bytes that the caller writes directly into its WebAssembly memory. Get an instance from
 * `sharedSeaHasher`.
 */
export class SeaHasher {
  readonly #program: HashProgram;
  #input: Uint8Array<ArrayBuffer>;
  #result: DataView<ArrayBuffer>;

  constructor() {
    this.#program = new WebAssembly.Instance(MODULE).exports as HashProgram;
    this.#input = new Uint8Array(this.#program.memory.buffer, INPUT_OFFSET);
    this.#result = new DataView(this.#program.memory.buffer, 0, 8);
  }

  /**
   * Returns a buffer with space for `byteCount` input bytes. The buffer and its contents stay valid
   * until the next call to this method.
   */
  input(byteCount: number): Uint8Array {
    // Reserve 8 extra bytes after the input for the padding of the last block.
    const missing = byteCount + 8 - this.#input.length;
    if (missing > 0) {
      this.#program.memory.grow(Math.ceil(missing / PAGE_BYTES));
      this.#input = new Uint8Array(this.#program.memory.buffer, INPUT_OFFSET);
      this.#result = new DataView(this.#program.memory.buffer, 0, 8);
    }
    return this.#input;
  }

  /**
   * Hashes the first `byteCount` bytes of the input buffer. Read the result from `high` and `low`.
   */
  finish(byteCount: number): void {
    this.#program.hash(byteCount);
  }

  /** The upper 32 bits of the last result, as a signed number. */
  get high(): number {
    return this.#result.getInt32(4, true);
  }

  /** The lower 32 bits of the last result, as a signed number. */
  get low(): number {
    return this.#result.getInt32(0, true);
  }

  /** Returns the hash of `bytes` as an unsigned 64-bit integer. */
  hash(bytes: Uint8Array): bigint {
    this.input(bytes.length).set(bytes);
    this.finish(bytes.length);
    return this.#result.getBigUint64(0, true);
  }
}

let shared: SeaHasher | null = null;

/**
 * Returns this thread's hasher. V8 reserves about 8 GiB of address space for each instance until it is
 * collected, and some arm64 kernels give a process only 512 GiB.
 */
export function sharedSeaHasher(): SeaHasher {
  return (shared ??= new SeaHasher());
}

/** Hashes a string as UTF-8 and returns 16 hexadecimal digits. */
export function seaHashHex(text: string): string {
  return sharedSeaHasher().hash(new TextEncoder().encode(text)).toString(16).padStart(16, "0");
}

/**
 * The parts of the `WebAssembly` global that this file uses. Node's type definitions do not declare
 * it.
 */
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { readonly exports: object };
};

interface HashProgram {
  readonly memory: { readonly buffer: ArrayBuffer; grow(pages: number): number };
  /**
   * Hashes `byteCount` bytes starting at `INPUT_OFFSET`, and writes the little-endian result at
   * offset 0.
   */
  hash(byteCount: number): void;
}

/**
 * Offset of the input in memory. It follows the 8-byte result and padding that keeps blocks
 * aligned.
 */
const INPUT_OFFSET = 16;
const PAGE_BYTES = 65_536;

/**
 * The module, two pages of memory and one function:
 *
 *     (func (export "hash") (param $len i32) (local $i i32) (local $a $b $c $d $x i64)
 *       (i64.store offset=16 (local.get $len) (i64.const 0))
 *       a, b, c, d = the four seeds
 *       while (i < len) { x = diffuse(a ^ input[i]); a = b; b = c; c = d; d = x; i += 8 }
 *       (i64.store (i32.const 0) diffuse(a ^ b ^ c ^ d ^ len)))
 *
 * where `diffuse(x)` is `x *= M; x ^= (x >> 32) >> (x >> 60); x *= M` with M = 6eed0e9da4d94a4f.
 */
const MODULE = new WebAssembly.Module(
  Uint8Array.fromBase64(
    "AGFzbQEAAAABBQFgAX8AAwIBAAUDAQACBxECBm1lbW9yeQIABGhhc2gAAArSAQHPAQIBfwV+IABCADcA" +
      "EEL8zrXYif3H+BYhAkLskJvHvfKpwLR/IQNCydfjg6+1ufHvACEEQoGnlqnMlOX8FCEFAkADQCABIABP" +
      "DQEgAiABKQAQhULPlOWm2tPD9u4AfiIGIAZCIIggBkI8iIiFQs+U5aba08P27gB+IQYgAyECIAQhAyAF" +
      "IQQgBiEFIAFBCGohAQwACwtBACACIAOFIASFIAWFIACthULPlOWm2tPD9u4AfiIGIAZCIIggBkI8iIiF" +
      "Qs+U5aba08P27gB+NwAACw==",
  ),
);
