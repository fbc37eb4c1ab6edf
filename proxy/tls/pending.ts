/** Values that are usually cached, and otherwise arrive later. */

export type Pending<Value> = Value | Promise<Value>;

/** Like `Promise.then`, but stays synchronous for a value that is already known. */
export function andThen<From, To>(
  value: Pending<From>,
  transform: (value: From) => Pending<To>,
): Pending<To> {
  return value instanceof Promise ? value.then(transform) : transform(value);
}
