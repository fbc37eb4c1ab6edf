/** Entry point of the short-lived thread that prepares the dashboard's files. */
import { parentPort } from "node:worker_threads";
import { readPageFiles } from "./page-files.ts";

parentPort?.postMessage(readPageFiles());
