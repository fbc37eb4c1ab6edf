/** Keeps an API response up to date in a component by polling. */
import { createContext } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { ApiError, callApi } from "./api-client.ts";

export interface Resource<Body> {
  /** The latest response. It stays available while later requests fail. */
  readonly data: Body | null;
  readonly error: ApiError | null;
  readonly reload: () => void;
}

interface Polling {
  readonly isPaused: boolean;
  /** Receives the outcome of every request. */
  readonly report: (error: ApiError | null) => void;
}

export const PollingContext = createContext<Polling>({ isPaused: false, report: () => undefined });

interface ResourceOptions {
  /** Delay between a response and the next request. */
  readonly everyMs?: number;
  /** Whether to show the previous path's data until the new path has loaded. */
  readonly keepsPrevious?: boolean;
}

/** Polls `path` unless it is null. Polling stops while the tab is hidden or updates are paused. */
export function useResource<Body>(
  path: string | null,
  { everyMs = EVERY_MS, keepsPrevious = false }: ResourceOptions = {},
): Resource<Body> {
  const { isPaused, report } = useContext(PollingContext);
  const [state, setState] = useState<State<Body>>({ path: null, data: null, error: null });
  const [reloads, setReloads] = useState(0);
  const loaded = useRef("");
  useEffect(() => {
    const key = `${reloads} ${path}`;
    if (path === null || (isPaused && loaded.current === key)) return undefined;
    const stopped = new AbortController();
    const { signal } = stopped;
    const poll = async (): Promise<void> => {
      do {
        const { data, error } = await load<Body>(path, signal);
        if (signal.aborted) return;
        loaded.current = key;
        report(error);
        const isTransient = error !== null && (error.status === null || error.status >= 500);
        setState((old) => ({
          path,
          error,
          data: isTransient && old.path === path ? old.data : data,
        }));
        await waitForNextPoll(isTransient ? Math.min(everyMs, EVERY_MS) : everyMs, signal);
      } while (!signal.aborted && !isPaused);
    };
    void poll();
    return () => stopped.abort();
  }, [path, everyMs, isPaused, reloads, report]);
  const isCurrent = state.path === path;
  return {
    data: isCurrent || keepsPrevious ? state.data : null,
    error: isCurrent ? state.error : null,
    reload: () => setReloads((count) => count + 1),
  };
}

interface State<Body> {
  readonly path: string | null;
  readonly data: Body | null;
  readonly error: ApiError | null;
}

async function load<Body>(path: string, signal: AbortSignal): Promise<Omit<State<Body>, "path">> {
  try {
    return { data: await callApi<Body>(path, { signal }), error: null };
  } catch (error) {
    if (error instanceof ApiError) return { data: null, error };
    throw error;
  }
}

/** Waits for the delay, and then until the tab is visible. */
async function waitForNextPoll(delayMs: number, signal: AbortSignal): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, delayMs));
  if (!document.hidden) return;
  await new Promise((resolve) =>
    document.addEventListener("visibilitychange", resolve, { once: true, signal }),
  );
}

const EVERY_MS = 3_000;
