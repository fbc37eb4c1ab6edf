/** Entry point of a store thread that runs without watchdog monitoring. */
import { serveStore } from "./store-worker.ts";

serveStore();
