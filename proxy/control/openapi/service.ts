/** Serves the OpenAPI document that describes the API. */
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { allowAnyToken } from "#replica/api/server/route-table.ts";
import type { ControlService } from "../service.ts";

export const OPENAPI_SERVICE: ControlService<{ document: Promise<string> | null }> = {
  name: "openapi",
  routes: [
    {
      method: "GET",
      path: "/v1/openapi.json",
      needsRows: false,
      allow: allowAnyToken(),
      async handle({ response }, state) {
        state.document ??= generateInWorker().catch((error: unknown) => {
          state.document = null;
          throw error;
        });
        const text = await state.document;
        response.writeHead(200, {
          "content-type": "application/json",
          "content-length": Buffer.byteLength(text),
        });
        response.end(text);
      },
    },
  ],
  describe: () => import("./operations.ts"),
  start: () => ({ document: null }),
};

/** Uses another thread, so that the schemas neither delay replication nor stay in memory. */
async function generateInWorker(): Promise<string> {
  const worker = new Worker(new URL("./document-worker.ts", import.meta.url), { execArgv: [] });
  const [text] = (await once(worker, "message")) as [string];
  return text;
}
