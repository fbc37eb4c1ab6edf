/** Runs the transport conformance suite, which QUIC also passes, against the simulated network. */
import { createPrng } from "#base/prng.ts";
import {
  describeTransport,
  type TransportNetwork,
} from "#replica/driver/quic/conformance-fixture.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { calmNetwork } from "#replica/sim/setup.ts";
import { type ByteNetwork, SimTransport } from "#replica/sim/sim-transport.ts";
import { SimNetwork } from "#replica/sim/sim-network.ts";

describeTransport("the simulated network", async () => createNetwork());

function createNetwork(): TransportNetwork {
  const queue = new EventQueue();
  const faults = calmNetwork({ min: 1, max: 20 });
  const network: ByteNetwork = new SimNetwork({ queue, prng: createPrng(1), faults });
  let opened = 0;
  let isOver = false;
  // Advance virtual time in the background, because the suite also awaits transport promises
  // outside `until`.
  void (async () => {
    while (!isOver) {
      queue.runUntil(queue.nowMs + 1);
      await nextTurn();
    }
  })();
  return {
    vacant: "10.0.0.99:8787",
    open(events) {
      opened += 1;
      const local = `10.0.0.${opened}:8787`;
      return Promise.resolve(new SimTransport({ local, network, queue, events }));
    },
    async until(condition) {
      for (let steps = 0; !condition(); steps += 1) {
        if (steps > STEPS_MAX)
          throw new Error("the condition is still false after a minute of virtual time");
        await nextTurn();
      }
    },
    [Symbol.asyncDispose]: () => {
      isOver = true;
      return Promise.resolve();
    },
  };
}

/** Yields to the event loop, so that pending promise callbacks run. */
function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/** One minute of virtual time, which is longer than any network timeout. */
const STEPS_MAX = 60_000;
