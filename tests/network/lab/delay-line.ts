/**
 * Delays packets: `node delay-line.ts DEVICE MILLISECONDS [MBIT QUEUE_MS]` creates a TUN device and writes each
 * packet that is routed into it back after that time. With a rate, it drops the packets that overflow its queue.
 *
 * This replaces `tc netem`, which the kernels of many CI hosts and microVMs are built without.
 */
import { dlopen } from "node:ffi";
import { writeSync } from "node:fs";
import { open } from "node:fs/promises";

/** From linux/if.h and linux/if_tun.h. */
const TUNSETIFF = 0x400454can;
const IFF_TUN = 0x0001;
const IFF_NO_PI = 0x1000;
const IFREQ_BYTES = 40;
const IFREQ_FLAGS_OFFSET = 16;

const [device = "", delayMs = "0", mbit, queueMs] = process.argv.slice(2);
const tun = await open("/dev/net/tun", "r+");
attach(tun.fd, device);
process.stdout.write("ready\n");

const buffer = Buffer.alloc(65_536);
const queue: { readonly dueMs: number; readonly packet: Buffer }[] = [];
let freeAtMs = 0;
for (;;) {
  const { bytesRead } = await tun.read(buffer, 0, buffer.length, null);
  const packet = Buffer.from(buffer.subarray(0, bytesRead));
  // Timers with the same duration fire in order, so packets are not reordered.
  if (mbit === undefined) setTimeout(() => writeSync(tun.fd, packet), Number(delayMs));
  else enqueue(packet, performance.now());
}

function enqueue(packet: Buffer, nowMs: number): void {
  if (freeAtMs - nowMs > Number(queueMs)) return;
  freeAtMs = Math.max(freeAtMs, nowMs) + packet.length / (125 * Number(mbit));
  if (queue.push({ dueMs: freeAtMs + Number(delayMs), packet }) === 1) sendDue();
}

function sendDue(): void {
  for (let next = queue[0]; next !== undefined; next = queue[0]) {
    const waitMs = next.dueMs - performance.now();
    if (waitMs > 0) return void setTimeout(sendDue, waitMs);
    writeSync(tun.fd, next.packet);
    queue.shift();
  }
}

function attach(fd: number, name: string): void {
  const request = Buffer.alloc(IFREQ_BYTES);
  request.write(name);
  request.writeUInt16LE(IFF_TUN | IFF_NO_PI, IFREQ_FLAGS_OFFSET);
  const { functions } = dlopen(null, {
    ioctl: { arguments: ["i32", "u64", "pointer"], return: "i32" },
  });
  if (functions.ioctl(fd, TUNSETIFF, request) !== 0) {
    throw new Error(`cannot create the TUN device ${name}`);
  }
}
