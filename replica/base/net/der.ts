/** Reads and writes the elements of DER (X.690), the encoding of certificates. */

export interface Element {
  readonly tag: number;
  readonly content: Buffer;
  /** The element with its header. */
  readonly all: Buffer;
}

export function childrenOf({ content }: Element): Element[] {
  const children: Element[] = [];
  for (let rest = content; rest.length > 0;) {
    const child = readElement(rest);
    children.push(child);
    rest = rest.subarray(child.all.length);
  }
  return children;
}

/** Returns the element at the start of `bytes`. Throws if it is damaged. */
export function readElement(bytes: Buffer, depth = 0): Element {
  const [tag, first] = [bytes.readUInt8(0), bytes.readUInt8(1)];
  if (first === INDEFINITE) {
    if (depth === DEPTH_MAX) throw new Error("the bundle is nested too deeply");
    let end = 2;
    while (bytes.readUInt16BE(end) !== 0)
      end += readElement(bytes.subarray(end), depth + 1).all.length;
    return { tag, content: bytes.subarray(2, end), all: bytes.subarray(0, end + 2) };
  }
  const start = first < INDEFINITE ? 2 : 2 + first - INDEFINITE;
  const end = start + (first < INDEFINITE ? first : bytes.readUIntBE(2, start - 2));
  if (end > bytes.length) throw new Error("the bundle is truncated");
  return { tag, content: bytes.subarray(start, end), all: bytes.subarray(0, end) };
}

/** Returns an element whose content is the concatenated `parts`. */
export function der(tag: number, ...parts: readonly Buffer[]): Buffer {
  const content = Buffer.concat(parts);
  const digits: number[] = [];
  for (let rest = content.length; rest > 0; rest >>= 8) digits.unshift(rest & 0xff);
  const length = content.length < 0x80 ? [content.length] : [0x80 | digits.length, ...digits];
  return Buffer.concat([Uint8Array.of(tag, ...length), content]);
}

/** In BER, which some Java libraries write, this length means that two zero bytes end the content. */
const INDEFINITE = 0x80;
const DEPTH_MAX = 8;
