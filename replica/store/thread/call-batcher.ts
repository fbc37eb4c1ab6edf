/** Combines concurrent calls of one store operation, because a message costs more than a small read or write. */

interface Waiting<Input, Output> {
  readonly input: Input;
  readonly result: PromiseWithResolvers<Output>;
}

/**
 * Returns a function that passes its argument to `send`, which resolves with one output for each input. The calls
 * of one callback, or those that arrive during a `send`, are sent together and in order, and fail together.
 */
export function batchCalls<Input, Output>(
  send: (inputs: Input[]) => Promise<readonly Output[]>,
): (input: Input) => Promise<Output> {
  const queue: Waiting<Input, Output>[] = [];
  let isSending = false;
  const drain = async (): Promise<void> => {
    isSending = true;
    while (queue.length > 0) {
      // The callers that the previous reply has resumed make their next calls first.
      await new Promise((resolve) => process.nextTick(resolve));
      const batch = queue.splice(0, BATCH_MAX);
      try {
        const outputs = await send(batch.map(({ input }) => input));
        for (const [at, { result }] of batch.entries()) result.resolve(outputs[at] as Output);
      } catch (error) {
        for (const { result } of batch) result.reject(error);
      }
    }
    isSending = false;
  };
  return (input) => {
    const result = Promise.withResolvers<Output>();
    queue.push({ input, result });
    if (!isSending) void drain();
    return result.promise;
  };
}

/** The store thread serves this many calls in a few milliseconds. */
const BATCH_MAX = 64;
