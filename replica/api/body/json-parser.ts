/**
 * A JSON parser that preserves number types. An integer becomes a `bigint`, and a number with a
 * fraction or an exponent becomes a `number`, even if its value is integral.
 *
 * `JSON.parse` exposes a number's source text only through a reviver call per value, which costs
 * about a microsecond. That adds up to seconds for a blob, which Corrosion's API encodes as an
 * array of byte values. This parser can decode such an array directly into a `Uint8Array`. Time and
 * memory are linear in the input size.
 */

export interface JsonParserOptions {
  /**
   * Whether arrays that contain only integers from 0 to 255 become `Uint8Array`s. Off by default.
   */
  readonly hasBytes?: boolean;
  /** Whether a repeated key is a syntax error. By default, its last value is used. */
  readonly requiresUniqueKeys?: boolean;
}

/** Parses a JSON document. Throws `SyntaxError`, or `RangeError` if it is nested too deeply. */
export function parseLossless(text: string, options: JsonParserOptions = {}): unknown {
  try {
    return new JsonParser(text, options).parse();
  } catch (error) {
    // Let JSON.parse throw instead, because its error describes the problem and the position.
    if (error instanceof SyntaxError) JSON.parse(text);
    throw error;
  }
}

class JsonParser {
  readonly #text: string;
  readonly #hasBytes: boolean;
  readonly #requiresUniqueKeys: boolean;
  #at = 0;

  constructor(text: string, { hasBytes = false, requiresUniqueKeys = false }: JsonParserOptions) {
    this.#text = text;
    this.#hasBytes = hasBytes;
    this.#requiresUniqueKeys = requiresUniqueKeys;
  }

  parse(): unknown {
    const value = this.#value(this.#skipSpace());
    if (!Number.isNaN(this.#skipSpace())) throw this.#broken();
    return value;
  }

  /** Parses the value at the current position. `code` is the code of its first character. */
  #value(code: number): unknown {
    switch (code) {
      case QUOTE:
        return this.#string();
      case OPEN_LIST:
        return this.#list();
      case OPEN_OBJECT:
        return this.#object();
      case LETTER_T:
        return this.#word("true", true);
      case LETTER_F:
        return this.#word("false", false);
      case LETTER_N:
        return this.#word("null", null);
      default:
        return this.#number(code);
    }
  }

  #object(): Record<string, unknown> {
    const fields: Record<string, unknown> = {};
    this.#at += 1;
    let code = this.#skipSpace();
    if (code === CLOSE_OBJECT) this.#at += 1;
    while (code !== CLOSE_OBJECT) {
      if (code !== QUOTE) throw this.#broken();
      const name = this.#string();
      if (this.#requiresUniqueKeys && Object.hasOwn(fields, name))
        throw new SyntaxError(`the key ${JSON.stringify(name.slice(0, 64))} is repeated`);
      if (this.#skipSpace() !== COLON) throw this.#broken();
      this.#at += 1;
      const value = this.#value(this.#skipSpace());
      // A plain assignment would set the object's prototype.
      if (name === "__proto__") Object.defineProperty(fields, name, { ...OWN_FIELD, value });
      else fields[name] = value;
      code = this.#separator(CLOSE_OBJECT);
    }
    return fields;
  }

  #list(): unknown[] | Uint8Array {
    const start = this.#at;
    this.#at += 1;
    let code = this.#skipSpace();
    const bytes = this.#hasBytes && isDigit(code) ? this.#bytes(start) : null;
    if (bytes !== null) return bytes;
    const values: unknown[] = [];
    if (code === CLOSE_LIST) this.#at += 1;
    while (code !== CLOSE_LIST) {
      values.push(this.#value(code));
      code = this.#separator(CLOSE_LIST);
    }
    return values;
  }

  /**
   * Parses the array that starts at `start` as bytes. Returns null if it contains anything else.
   */
  #bytes(start: number): Uint8Array | null {
    const text = this.#text;
    let bytes = new Uint8Array(16);
    let count = 0;
    // A blob can have millions of bytes, so keep the position in a local variable for speed.
    let at = start;
    for (let code = COMMA; code !== CLOSE_LIST; count += 1) {
      if (code !== COMMA) return null;
      do code = text.charCodeAt(++at);
      while (isSpace(code));
      let byte = code - DIGIT_0;
      if (!(byte >= 0 && byte <= 9)) return null;
      for (code = text.charCodeAt(++at); isDigit(code); code = text.charCodeAt(++at)) {
        if (byte === 0) return null;
        byte = byte * 10 + code - DIGIT_0;
        if (byte > 255) return null;
      }
      while (isSpace(code)) code = text.charCodeAt(++at);
      if (count === bytes.length) {
        const longer = new Uint8Array(count * 2);
        longer.set(bytes);
        bytes = longer;
      }
      bytes[count] = byte;
    }
    this.#at = at + 1;
    return bytes.slice(0, count);
  }

  /**
   * Consumes a comma or the closing character `end`. Returns the code of the next value's first
   * character, or `end` if the array or object is complete.
   */
  #separator(end: number): number {
    const code = this.#skipSpace();
    if (code !== COMMA && code !== end) throw this.#broken();
    this.#at += 1;
    if (code === end) return end;
    const next = this.#skipSpace();
    // Reject a trailing comma.
    if (next === end) throw this.#broken();
    return next;
  }

  #string(): string {
    const text = this.#text;
    const start = this.#at + 1;
    let at = start;
    let isPlain = true;
    for (let code = text.charCodeAt(at); code !== QUOTE; code = text.charCodeAt(++at)) {
      // The negated test also catches the end of the input, where `code` is NaN.
      if (!(code >= SPACE)) throw this.#broken();
      if (code !== BACKSLASH) continue;
      isPlain = false;
      at += 1;
    }
    this.#at = at + 1;
    return isPlain ? text.slice(start, at) : (JSON.parse(text.slice(start - 1, at + 1)) as string);
  }

  #number(first: number): bigint | number {
    const start = this.#at;
    if (first === MINUS) this.#at += 1;
    const digitsAt = this.#at;
    let whole = 0;
    for (let digit = this.#digitAt(digitsAt); digit >= 0; digit = this.#digitAt(++this.#at)) {
      whole = whole * 10 + digit;
    }
    const digits = this.#at - digitsAt;
    const isLeadingZero = digits > 1 && this.#digitAt(digitsAt) === 0;
    if (digits === 0 || isLeadingZero) throw this.#broken();
    const isInteger = !this.#skipFraction();
    if (isInteger && digits <= SAFE_DIGITS) return toBigInt(first === MINUS ? -whole : whole);
    const source = this.#text.slice(start, this.#at);
    // BigInt parsing takes quadratic time, so integers far beyond 64 bits become numbers.
    return isInteger && digits <= EXACT_DIGITS_MAX ? BigInt(source) : Number(source);
  }

  /** Skips the fraction and the exponent. Returns whether either was present. */
  #skipFraction(): boolean {
    const start = this.#at;
    if (this.#text.charCodeAt(this.#at) === POINT) {
      this.#at += 1;
      this.#skipDigits();
    }
    if ((this.#text.charCodeAt(this.#at) | LOWER_CASE) === LETTER_E) {
      const sign = this.#text.charCodeAt(++this.#at);
      if (sign === MINUS || sign === PLUS) this.#at += 1;
      this.#skipDigits();
    }
    return this.#at > start;
  }

  #skipDigits(): void {
    if (this.#digitAt(this.#at) < 0) throw this.#broken();
    while (this.#digitAt(this.#at) >= 0) this.#at += 1;
  }

  #word<Value>(word: string, value: Value): Value {
    if (!this.#text.startsWith(word, this.#at)) throw this.#broken();
    this.#at += word.length;
    return value;
  }

  /** Skips whitespace and returns the next character's code, or NaN at the end of the input. */
  #skipSpace(): number {
    let code = this.#text.charCodeAt(this.#at);
    while (isSpace(code)) code = this.#text.charCodeAt(++this.#at);
    return code;
  }

  /** Returns the value of the digit at `at`, or -1 if that character is not a digit. */
  #digitAt(at: number): number {
    const digit = this.#text.charCodeAt(at) - DIGIT_0;
    return digit >= 0 && digit <= 9 ? digit : -1;
  }

  #broken(): SyntaxError {
    return new SyntaxError(`invalid JSON at position ${this.#at}`);
  }
}

function isSpace(code: number): boolean {
  return code === SPACE || code === LINE_FEED || code === RETURN || code === TAB;
}

function isDigit(code: number): boolean {
  return code >= DIGIT_0 && code <= DIGIT_9;
}

function toBigInt(whole: number): bigint {
  return SMALL[whole] ?? BigInt(whole);
}

const OWN_FIELD = { writable: true, enumerable: true, configurable: true } as const;
/** Preallocated bigints for 0 to 255, so that long arrays of small numbers share them. */
const SMALL: readonly bigint[] = Array.from({ length: 256 }, (_, value) => BigInt(value));
/** Every integer with up to this many digits is exactly representable as a double. */
const SAFE_DIGITS = 15;
/** Longest integer that is parsed as a `bigint`: twice the digits of a 64-bit integer. */
const EXACT_DIGITS_MAX = 40;

const TAB = 0x09;
const LINE_FEED = 0x0a;
const RETURN = 0x0d;
const SPACE = 0x20;
const QUOTE = 0x22;
const PLUS = 0x2b;
const COMMA = 0x2c;
const MINUS = 0x2d;
const POINT = 0x2e;
const DIGIT_0 = 0x30;
const DIGIT_9 = 0x39;
const COLON = 0x3a;
const OPEN_LIST = 0x5b;
const BACKSLASH = 0x5c;
const CLOSE_LIST = 0x5d;
const LETTER_E = 0x65;
const LETTER_F = 0x66;
const LETTER_N = 0x6e;
const LETTER_T = 0x74;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;
/** The bit that distinguishes a lowercase ASCII letter from its uppercase form. */
const LOWER_CASE = 0x20;
