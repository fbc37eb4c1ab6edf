/**
 * Preloaded into the watchdog thread to return its idle memory, because the watchdog's own code
 * does not use the addon.
 */
import { returnMemoryWhenIdle } from "../idle-memory.ts";

returnMemoryWhenIdle({ flush: "now" });
