/** Checks that the compiled libraries contain the patches, by calling patched functions from C. */
import { execFile } from "node:child_process";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { findToolchain } from "./addons.js";
import { ensureHttp3Libraries } from "./http3-libraries.js";

const run = promisify(execFile);

const PROGRAM = String.raw`
  #include <nghttp3_conn.h>
  #include <ngtcp2_conn.h>
  #include <stdio.h>

  static void print_limit_errors(void) {
    printf("ID limit is fatal: %d\n", ngtcp2_err_is_fatal(NGTCP2_ERR_CONNECTION_ID_LIMIT));
    printf("load limit is fatal: %d\n", ngtcp2_err_is_fatal(NGTCP2_ERR_INTERNAL));
    printf("no spare ID is fatal: %d\n", ngtcp2_err_is_fatal(NGTCP2_ERR_CONN_ID_BLOCKED));
  }

  /* The validation starts at 100 with a timeout of 900, and its only challenge expires at 200. */
  static void print_blocked_validation(void) {
    ngtcp2_pv *pv;
    ngtcp2_pv_new(&pv, &(ngtcp2_dcid){0}, 900, 0, &(ngtcp2_log){0}, ngtcp2_mem_default());
    ngtcp2_pv_add_entry(pv, &(ngtcp2_path_challenge_data){0}, 200, 0, 100);
    ngtcp2_pv_cancel_expired_timer(pv, 200);
    for (int write = 0; write < 5; write++) ngtcp2_pv_handle_entry_expiry(pv, 200);
    printf("validation: timer %d, round %d\n", (int)ngtcp2_pv_next_expiry(pv), (int)pv->round);
  }

  static void print_streams_after_priority_update(void) {
    nghttp3_conn *http;
    nghttp3_settings settings;
    nghttp3_settings_default(&settings);
    nghttp3_conn_server_new(&http, &(nghttp3_callbacks){0}, &settings, NULL, NULL);
    nghttp3_conn_set_max_client_streams_bidi(http, 1);
    nghttp3_frame_priority_update update = {.type = NGHTTP3_FRAME_PRIORITY_UPDATE};
    int error = nghttp3_conn_on_priority_update(http, &update);
    printf("priority update: error %d, streams %zu\n", error, http->remote.bidi.num_streams);
  }

  int main(void) {
    print_limit_errors();
    print_blocked_validation();
    print_streams_after_priority_update();
  }`;

test("ensureHttp3Libraries compiles the patched sources of both libraries", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-patches-"));
  const cwd = directory.path;
  const { cc } = findToolchain(process.execPath);
  const { flags, archive } = await ensureHttp3Libraries({ cc });
  writeFileSync(join(cwd, "main.c"), PROGRAM);
  await run(cc, [...flags, "main.c", archive, "-o", "main"], { cwd });
  const { stdout } = await run(join(cwd, "main"));
  expect(stdout.trimEnd().split("\n")).toEqual([
    "ID limit is fatal: 1",
    "load limit is fatal: 1",
    "no spare ID is fatal: 0",
    "validation: timer 1000, round 1",
    "priority update: error 0, streams 0",
  ]);
});
