/** A named pipe for a process's log, whose reader can block, close and return. */
import { execFileSync } from "node:child_process";
import { closeSync, constants, openSync, readSync, writeSync } from "node:fs";

export class LogReader {
  readonly path: string;
  #text = "";
  #fd: number | null = null;
  #timer: NodeJS.Timeout | undefined;

  constructor(path: string) {
    execFileSync("mkfifo", [path]);
    this.path = path;
    this.resume();
  }

  /** The JSON lines that have been read so far. */
  get lines(): Readonly<Record<string, unknown>>[] {
    const complete = this.#text.split("\n").slice(0, -1);
    return complete.flatMap((line) => (line.startsWith("{") ? JSON.parse(line) : []));
  }

  resume(): void {
    const fd = (this.#fd ??= openSync(this.path, constants.O_RDONLY | constants.O_NONBLOCK));
    const buffer = Buffer.alloc(65_536);
    const read = (): void =>
      void (this.#text += buffer.toString("latin1", 0, readSync(fd, buffer)));
    clearInterval(this.#timer);
    this.#timer = setInterval(() => succeeds(read), 20);
  }

  /** Stops reading, and fills the pipe so that the next write blocks. */
  block(): void {
    clearInterval(this.#timer);
    const fd = openSync(this.path, constants.O_WRONLY | constants.O_NONBLOCK);
    for (const filler of ["\n".repeat(4_096), "\n"]) while (succeeds(() => writeSync(fd, filler)));
    closeSync(fd);
  }

  close(): void {
    clearInterval(this.#timer);
    if (this.#fd !== null) closeSync(this.#fd);
    this.#fd = null;
  }
}

/** Returns false if the operation would block. */
function succeeds(operation: () => unknown): boolean {
  try {
    operation();
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EAGAIN") return false;
    throw error;
  }
}
