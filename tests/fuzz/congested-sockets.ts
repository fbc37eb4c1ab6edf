/**
 * Makes some of this thread's socket writes complete late, as they do on a congested network. On
 * loopback the kernel accepts megabytes immediately, so a writer that reuses its buffer too early
 * would almost never be caught.
 */
import { NativeHandle } from "#proxy/sockets/native-handle.ts";
import { NodeHandle } from "#proxy/sockets/node-handle.ts";
import { type HandleOwner, type SocketHandle, WRITE_PENDING } from "#proxy/sockets/types.ts";

export function congestSockets(): void {
  congest(NativeHandle.prototype);
  congest(NodeHandle.prototype);
}

function congest(prototype: SocketHandle): void {
  const { close, start, write, writeAll } = prototype;
  const owners = new WeakMap<SocketHandle, HandleOwner>();
  let count = 0;
  let isInBatch = false;
  prototype.start = function (owner) {
    owners.set(this, owner);
    start.call(this, owner);
  };
  prototype.close = function (isReset) {
    owners.delete(this);
    close.call(this, isReset);
  };
  prototype.writeAll = function (pieces) {
    isInBatch = true;
    const status = writeAll.call(this, pieces);
    isInBatch = false;
    return status;
  };
  prototype.write = function (bytes) {
    if (isInBatch || ++count % DELAYED_EVERY !== 0) return write.call(this, bytes);
    setTimeout(() => {
      const owner = owners.get(this);
      if (owner === undefined) return;
      const status = write.call(this, bytes);
      if (status !== WRITE_PENDING) owner.handleWritten(status);
    }, 1);
    return WRITE_PENDING;
  };
}

const DELAYED_EVERY = 3;
