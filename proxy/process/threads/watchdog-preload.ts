/** Runs in the watchdog's thread, whose own code knows nothing of the addon. */
import { returnMemoryWhenIdle } from "../idle-memory.ts";

returnMemoryWhenIdle();
