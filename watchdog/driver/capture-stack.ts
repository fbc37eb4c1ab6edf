/**
 * Captures the JavaScript stack of another thread while that thread is stuck.
 *
 * An inspector session to the main thread can interrupt any JavaScript, including an infinite loop
 * and `Atomics.wait`. Worker threads are reached through the main thread's `NodeWorker` domain,
 * which is also served by an interrupt. Code that is blocked in a system call or a native library
 * cannot be interrupted, and is reported as such after the timeout. A thread that is running at
 * that point, or has run since the capture began, gets five times as long. It may be short of CPU, or
 * have paused while the main thread is still relaying its list of scripts. Time spent waiting for a
 * CPU is not counted, because the capture also needs the main thread, which may be starved on a busy
 * host.
 *
 * Never call this on the thread to capture. A thread that pauses itself never resumes.
 */
import { type Debugger, Session } from "node:inspector";
import { errorText } from "#base/errors.ts";
import type { ThreadTimes } from "../core/silence-clock.ts";
import { setStarvedTimeout } from "../starved-timeout.ts";
import type { CapturedStack, StackFrame, ThreadInfo } from "../types.ts";
import { threadFacts, threadTimes } from "./proc-facts.ts";

interface CaptureRequest {
  /** Node's thread ID. The main thread is 0. */
  readonly threadId: number;
  /** The kernel's thread ID, or 0 if unknown. */
  readonly nativeThreadId: number;
  /** Timeout for a thread that stays asleep. Any other thread gets five times as long. */
  readonly limitMs: number;
}

/** Captures the stack and then resumes the thread. Never rejects. */
export function captureStack(request: CaptureRequest): Promise<CapturedStack> {
  return new Promise((resolve) => {
    const session = new Session();
    const giveUp = (): void => resolve(nativeStack(request));
    const before = threadTimes(process.pid, request.nativeThreadId);
    let clearLimit = setCaptureTimeout(() => {
      if (!mayStillPause(before, threadTimes(process.pid, request.nativeThreadId))) return giveUp();
      clearLimit = setCaptureTimeout(giveUp, request.limitMs * (RUNNING_FACTOR - 1));
    }, request.limitMs);
    const finish = (frames: readonly StackFrame[]): void => {
      clearLimit();
      resolve({ kind: "javascript", frames });
    };
    try {
      session.connectToMainThread();
      if (request.threadId === 0) pauseMain(session, finish);
      else pauseWorker(session, request.threadId, finish);
    } catch (error) {
      clearLimit();
      const { nativeThreadId } = request;
      const reason = `could not open an inspector session: ${errorText(error)}`;
      resolve({ kind: "native", reason, thread: factsOf(nativeThreadId) });
    }
  });
}

/** Decides whether a thread gets more time, from its statistics at a capture's start and timeout. */
export function mayStillPause(before: ThreadTimes | null, after: ThreadTimes | null): boolean {
  if (after === null) return false;
  return after.state === "runnable" || after.ranMs - (before ?? after).ranMs >= RAN_MS_MIN;
}

function setCaptureTimeout(onTimeout: () => void, limitMs: number): () => void {
  return setStarvedTimeout(onTimeout, limitMs, STARVED_LIMITS_MAX);
}

function pauseMain(session: Session, finish: (frames: readonly StackFrame[]) => void): void {
  const urlByScript = new Map<string, string>();
  session.on("Debugger.scriptParsed", ({ params }) => {
    urlByScript.set(params.scriptId, params.url);
  });
  // Resume the thread even if it pauses after the timeout.
  session.on("Debugger.paused", ({ params }) => {
    finish(framesOf(params.callFrames, urlByScript));
    session.post("Debugger.resume", () => session.disconnect());
  });
  session.post("Debugger.enable");
  session.post("Debugger.pause");
}

function pauseWorker(
  session: Session,
  threadId: number,
  finish: (frames: readonly StackFrame[]) => void,
): void {
  const urlByScript = new Map<string, string>();
  session.on("NodeWorker.attachedToWorker", ({ params }) => {
    // Only the title identifies the thread. Do not pause any other thread, least of all this one.
    if (!params.workerInfo.title.startsWith(`[worker ${threadId}]`)) return;
    const { sessionId } = params;
    const send = (id: number, method: string): void => {
      const message = JSON.stringify({ id, method });
      session.post("NodeWorker.sendMessageToWorker", { sessionId, message });
    };
    session.on("NodeWorker.receivedMessageFromWorker", (event) => {
      if (event.params.sessionId !== sessionId) return;
      const message = JSON.parse(event.params.message) as WorkerMessage;
      if (message.method === "Debugger.scriptParsed") {
        urlByScript.set(message.params.scriptId, message.params.url);
      } else if (message.method === "Debugger.paused") {
        finish(framesOf(message.params.callFrames, urlByScript));
        send(3, "Debugger.resume");
        session.post("NodeWorker.disable", () => session.disconnect());
      }
    });
    send(1, "Debugger.enable");
    send(2, "Debugger.pause");
  });
  session.post("NodeWorker.enable", { waitForDebuggerOnStart: false });
}

/** The two events from a worker's inspector that this module handles. */
type WorkerMessage =
  | {
      readonly method: "Debugger.scriptParsed";
      readonly params: Debugger.ScriptParsedEventDataType;
    }
  | { readonly method: "Debugger.paused"; readonly params: Debugger.PausedEventDataType };

function framesOf(
  callFrames: readonly Debugger.CallFrame[],
  urlByScript: ReadonlyMap<string, string>,
): readonly StackFrame[] {
  return callFrames.slice(0, FRAMES_MAX).map((frame) => ({
    function: frame.functionName === "" ? "(anonymous)" : frame.functionName,
    url: urlByScript.get(frame.location.scriptId) ?? frame.url,
    line: frame.location.lineNumber + 1,
    column: (frame.location.columnNumber ?? 0) + 1,
  }));
}

function nativeStack({ nativeThreadId }: CaptureRequest): CapturedStack {
  const thread = factsOf(nativeThreadId);
  const where =
    thread?.state === "R"
      ? "it is running native code"
      : `it is waiting in the kernel${thread?.waitChannel ? ` (${thread.waitChannel})` : ""}`;
  const reason = `the thread did not stop for the inspector: ${where}`;
  return { kind: "native", reason, thread };
}

function factsOf(nativeThreadId: number): ThreadInfo | null {
  return nativeThreadId === 0 ? null : threadFacts(process.pid, nativeThreadId);
}

/**
 * Timeout multiplier for a running thread. With five runnable threads per core, each gets a fifth
 * of the CPU time.
 */
const RUNNING_FACTOR = 5;
/** CPU time from which a thread counts as having run. Listing its scripts takes far longer. */
const RAN_MS_MIN = 5;
/** Bounds the extension for waits for a CPU: clients of a stalled loop wait for the capture too. */
const STARVED_LIMITS_MAX = 4;
/** Maximum duration of a capture on an overloaded host, as a multiple of `limitMs`. */
export const CAPTURE_LIMITS_MAX = RUNNING_FACTOR * STARVED_LIMITS_MAX;
/** Maximum number of frames to record. Deeper frames belong to the event loop or to a recursion. */
const FRAMES_MAX = 50;
