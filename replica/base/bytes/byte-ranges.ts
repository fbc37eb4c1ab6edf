/**
 * Exposes the functions of `Buffer` that copy and compare ranges, which `Uint8Array` lacks. Call them with any
 * `Uint8Array` as `this`. A copy takes half the time of `subarray` and `set`, because it allocates nothing.
 */

// oxlint-disable-next-line typescript/unbound-method -- Each caller passes `this`.
export const { copy: copyRange, compare: compareRange } = Buffer.prototype as Buffer;
