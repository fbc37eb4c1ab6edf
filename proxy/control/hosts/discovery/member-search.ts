/**
 * While no peer responds, a member announces itself to every address that it can find: its bootstrap entries,
 * the rows of `nodes`, and the list from a signer. It also requests a new list. A restricted host only needs
 * that request, because `MemberDirectory` does the rest.
 */
import { errorText } from "#base/errors.ts";
import { repeat } from "#base/periodic-task.ts";
import { resolveBootstrap } from "#replica/bootstrap.ts";
import { ipPort } from "#replica/config-fields.ts";
import { STANDALONE_ADDRESS } from "#replica/types.ts";
import type { ControlContext } from "../../service.ts";
import { readListedMembers } from "../enrollment/host/renewed-files.ts";

type Context = Pick<ControlContext, "config" | "replica" | "resources" | "log">;

interface Parts {
  /** Null on a member. */
  readonly directory: { readonly needsSigner: boolean } | null;
  readonly contactSigner: () => void;
}

export class MemberSearch {
  readonly #context: Context;
  readonly #parts: Parts;
  /** Number of consecutive ticks without a member. */
  #ticks = 0;
  #isAnnouncing = false;

  constructor(context: Context, parts: Parts) {
    this.#context = context;
    this.#parts = parts;
    context.resources.use(repeat(TICK_MS, () => void this.tick()));
  }

  async tick(): Promise<void> {
    const { replica, log } = this.#context;
    const { directory, contactSigner } = this.#parts;
    // Saved members count as alive until their suspicion expires, so the member list proves nothing.
    const isLost =
      directory?.needsSigner ?? performance.now() - replica.pings.lastReceivedMs > SILENCE_MS;
    this.#ticks = isLost ? this.#ticks + 1 : 0;
    if (this.#ticks % SIGNER_TICKS === 1) contactSigner();
    if (!isLost || directory !== null || this.#isAnnouncing) return;
    this.#isAnnouncing = true;
    try {
      for (const address of await this.#findAddresses()) replica.pings.announce(address);
    } catch (error) {
      if (this.#ticks === 1)
        log.warn?.("bootstrap-failed", `cannot search for members: ${errorText(error)}`);
    }
    this.#isAnnouncing = false;
  }

  async #findAddresses(): Promise<Set<string>> {
    const { config, replica, log } = this.#context;
    const { bootstrap, tls } = config.gossip;
    const self = replica.gossipAddress;
    const listed = tls?.client ? await readListedMembers(tls.client.cert_file) : [];
    // Such a host may have restored another cluster's backup, and must not join that cluster.
    if (bootstrap.length === 0 && listed.length === 0) return new Set();
    const rows = await replica.store.select(MEMBERS, [STANDALONE_ADDRESS]);
    // The replica's own lookups report the names that do not resolve.
    const { addresses } = await resolveBootstrap(bootstrap, self, { ...log, warn: undefined });
    const all = [...listed, ...addresses.slice(0, SAMPLE), ...rows.map(([one]) => String(one))];
    return new Set(
      all.flatMap((text) => {
        const address = ipPort.safeParse(text).data ?? self;
        return address === self ? [] : address;
      }),
    );
  }
}

const TICK_MS = 5_000;
/** A member of a connected cluster receives a ping or an ack at least every five seconds. */
const SILENCE_MS = 12_000;
const SIGNER_TICKS = 4;
const SAMPLE = 16;
const MEMBERS = `SELECT address FROM patina_nodes WHERE kind IN ('edge', 'worker') AND address <> ?
  ORDER BY random() LIMIT ${SAMPLE}`;
