import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { PathProber } from "./path-prober.ts";

/** Returns a prober whose packets get a Version Negotiation response if `arrives` accepts their size. */
function proberOf(arrives: (bytes: number) => boolean, members = ["192.0.2.1:8787"]) {
  const prober = new PathProber({
    largeBytes: 1_350,
    members: () => members,
    send(_address, packet) {
      const head = Buffer.of(0xc0, 0, 0, 0, 0);
      if (arrives(packet.length)) prober.receive(Buffer.concat([head, packet.subarray(14, 23)]));
    },
  });
  return (seconds: number) => {
    for (let tick = 0; tick < seconds; tick++) prober.tick();
    return prober.blocked;
  };
}

test("a path that drops only large packets is reported until it carries them again", () => {
  let limit = 1_300;
  const after = proberOf((bytes) => bytes <= limit);
  expect(after(10)).toEqual([{ address: "192.0.2.1:8787", bytes: 1_350 }]);
  limit = 1_500;
  expect(after(6)).toEqual([]);
});

test("a live member's path that stops carrying even 1,200 bytes is reported while the member is alive", () => {
  let limit = 1_500;
  const members = ["192.0.2.1:8787"];
  const after = proberOf((bytes) => bytes <= limit, members);
  expect(after(6)).toEqual([]);
  limit = 1_000;
  expect(after(70)).toEqual([{ address: "192.0.2.1:8787", bytes: 1_200 }]);
  members.pop();
  expect(after(5)).toEqual([]);
});

test("neither random loss nor a firewall that blocks all probes is reported", () => {
  const prng = createPrng(1);
  const lossy = proberOf(() => prng.below(100) >= 40);
  for (let second = 0; second < 2_000; second++) expect(lossy(1)).toEqual([]);
  expect(proberOf(() => false)(1_000)).toEqual([]);
});
