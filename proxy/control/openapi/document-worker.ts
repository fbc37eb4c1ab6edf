/** Entry point of the thread that generates the OpenAPI document, sends it as JSON, and exits. */
import { parentPort } from "node:worker_threads";
import { printOpenApiDocument } from "./openapi-document.ts";

parentPort?.postMessage(await printOpenApiDocument());
