/**
 * The access log's file. It is written on Node's thread pool, so neither requests nor the event loop
 * wait for the disk.
 */
import { close, constants, fchmodSync, fstatSync, openSync, write } from "node:fs";
import { type FileHandle, open, stat } from "node:fs/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import { serialTask } from "#base/serial-task.ts";

interface OpenFile {
  readonly fd: number;
  readonly inode: number;
  /** Closes the file in the background. A failure is ignored, because its lines cannot be written again. */
  close(): void;
}

export class LogFile {
  readonly #path: string;
  #file: OpenFile | null = null;
  #isClosed = false;
  /** The file of the write in progress, which stays open until that write has finished. */
  #writing: OpenFile | null = null;

  /**
   * Opens the file for appending, or throws `CONFIG_INVALID`. A fault of the disk must not prevent a
   * restart, so it is passed to `onDiskFault`, and `checkRotation` retries.
   */
  constructor(path: string, onDiskFault?: (error: unknown) => void) {
    this.#path = path;
    try {
      const fd = openLog(path);
      this.#file = { fd, inode: fstatSync(fd).ino, close: () => close(fd, () => undefined) };
    } catch (error) {
      if (!DISK_FAULT_CODES.includes((error as NodeJS.ErrnoException).code ?? "")) {
        const text = `proxy.access_log: ${errorText(error)}`;
        throw new PatinaError("CONFIG_INVALID", text, { cause: error });
      }
      onDiskFault?.(error);
    }
  }

  /** Whether a write is in progress, during which no other may start. */
  get isWriting(): boolean {
    return this.#writing !== null;
  }

  /**
   * Writes a batch and continues after a short write, because a partial line would also corrupt the
   * next one.
   */
  write(bytes: Uint8Array, onFailure: () => void): void {
    const file = (this.#writing ??= this.#file);
    if (file === null) return onFailure();
    write(file.fd, bytes, (error, written) => {
      if (error === null && written > 0 && written < bytes.length) {
        return this.write(bytes.subarray(written), onFailure);
      }
      this.#writing = null;
      if (file !== this.#file) file.close();
      if (error !== null) onFailure();
    });
  }

  /** Reopens the file if it was renamed or deleted. */
  readonly checkRotation = serialTask(async () => {
    const isMoved = await stat(this.#path).then(
      ({ ino }) => ino !== this.#file?.inode,
      ({ code }: NodeJS.ErrnoException) => code === "ENOENT",
    );
    if (!isMoved || this.#isClosed) return;
    // If the path cannot be reopened, keep writing to the open file. The next check tries again.
    const file = await reopenLog(this.#path).catch(() => null);
    if (file !== null) this.#replace(file);
  });

  close(): void {
    this.#replace(null);
    this.#isClosed = true;
  }

  #replace(file: OpenFile | null): void {
    if (this.#isClosed) return file?.close();
    if (this.#file !== this.#writing) this.#file?.close();
    this.#file = file;
  }
}

/**
 * Opens the log for appending. A new file gets mode 0640 regardless of the umask, so that log
 * shippers in its group can read it. An existing file keeps its mode.
 */
function openLog(path: string): number {
  try {
    // With O_CREAT, the call would wait for a frozen file system even if the file exists.
    return openSync(path, constants.O_WRONLY | constants.O_APPEND);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
  let fd: number;
  try {
    fd = openSync(path, "ax");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "EEXIST") throw error;
    return openSync(path, "a");
  }
  fchmodSync(fd, MODE);
  return fd;
}

/** Like `openLog`, but does not block the thread. */
async function reopenLog(path: string): Promise<OpenFile> {
  const created = await open(path, "ax").catch((error: NodeJS.ErrnoException) => {
    if (error.code === "EEXIST") return null;
    throw error;
  });
  const handle: FileHandle = created ?? (await open(path, "a"));
  const closeHandle = (): void => void handle.close().catch(() => undefined);
  try {
    await created?.chmod(MODE);
    return { fd: handle.fd, inode: (await handle.stat()).ino, close: closeHandle };
  } catch (error) {
    closeHandle();
    throw error;
  }
}

const MODE = 0o640;
const DISK_FAULT_CODES = ["ENOSPC", "EDQUOT", "EROFS", "EIO"];
