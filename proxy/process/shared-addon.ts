/** Gives every thread of the process access to the sockets addon, for its functions that need no socket. */
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import { type Binding, loadBinding } from "../sockets/binding.ts";

/** Call this on the main thread before it starts others. */
export function shareAddonPath(addonPath: string | undefined): void {
  setEnvironmentData(ADDON_PATH, addonPath);
}

/** Returns the addon, or null if it is unavailable. It is loaded on first use, to keep startup fast. */
export function sharedAddon(): Binding | null {
  if (binding === undefined) binding = openBinding();
  return binding;
}

/** Returns a copy of a file descriptor, or null without the addon or at the open file limit. */
export function duplicateFd(fd: number): number | null {
  const copy = sharedAddon()?.duplicateFd(fd) ?? -1;
  return copy < 0 ? null : copy;
}

function openBinding(): Binding | null {
  const path = getEnvironmentData(ADDON_PATH);
  try {
    return typeof path === "string" ? loadBinding(path) : null;
  } catch (error) {
    // The edge logs this failure when it opens its sockets, and also continues without the addon.
    if ((error as NodeJS.ErrnoException).code === "ERR_DLOPEN_FAILED") return null;
    throw error;
  }
}

let binding: Binding | null | undefined;
const ADDON_PATH = "patina.addonPath";
