/**
 * Drives `MemberChoice`: it opens TLS connections to members, and passes on the messages of the
 * chosen one.
 */
import { randomInt, randomUUIDv7 } from "node:crypto";
import type { TLSSocket } from "node:tls";
import { errorText } from "#base/errors.ts";
import { createPrng } from "#base/prng.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { MachineLoop } from "#watchdog/machine-loop.ts";
import { CopyDetector } from "../core/copy-detector.ts";
import {
  type ChoiceInput,
  type ChoiceOutput,
  type MemberAddress,
  MemberChoice,
} from "../core/member-choice.ts";
import { FrameSocket } from "../frame-socket.ts";
import { type ClientFiles, connectToMember } from "../member-connection.ts";
import { verifyMember } from "../member-verifier.ts";
import { type HostMessage, type MemberMessage, UPLINK_PROTOCOL } from "../messages.ts";

export interface Link {
  readonly address: string;
  readonly socket: TLSSocket;
  readonly frames: FrameSocket<HostMessage>;
  /** The member's offer, once it has arrived. */
  offer: Extract<MemberMessage, { kind: "offer" }> | null;
  /** The pin of the member's key, once its offer has arrived. */
  pin: string;
}

/** The reason why a connection has ended or could not be made. */
export interface LinkFailure {
  readonly address: string;
  readonly reason: string;
  /** Whether the member has sent the reason. */
  readonly isRejection: boolean;
}

interface MemberLinksOptions {
  /** Returns whether the next member should send all removals. */
  readonly wantsRemovals: () => boolean;
  readonly files: ClientFiles;
  readonly isRemoved: (pin: string) => boolean;
  /** Called when a member has accepted the host, and with null when that connection has ended. */
  readonly onLink: (link: Link | null) => void;
  readonly onMessage: (message: MemberMessage) => void;
  /** Called when an outbound-only host is rejected because another agent keeps its lease. */
  readonly onCopy: () => void;
  readonly onFailure: (failure: LinkFailure) => void;
}

export class MemberLinks {
  readonly #options: MemberLinksOptions;
  readonly #loop: MachineLoop<ChoiceInput, ChoiceOutput>;
  readonly #links = new Map<number, Link>();
  /** The links that have no socket yet. */
  readonly #dials = new Map<number, AbortController>();
  readonly #copy = new CopyDetector();
  readonly instance = randomUUIDv7();
  #welcomed: Link | null = null;
  #isStopped = false;

  constructor(options: MemberLinksOptions) {
    this.#options = options;
    const choice = new MemberChoice(createPrng(randomInt(2 ** 32)));
    this.#loop = new MachineLoop(choice, (output) => this.#perform(output));
  }

  setMembers(members: readonly MemberAddress[]): void {
    this.#run({ kind: "members", members });
  }

  /** Closes the connections to members that have been removed from the cluster. */
  closeRemoved(): void {
    for (const { pin, socket } of this.#links.values())
      if (this.#options.isRemoved(pin)) socket.destroy(new Error("the member has been removed"));
  }

  /** Closes all connections. With `leave`, the member declares the host down immediately. */
  async stop({ leave }: { readonly leave: boolean }): Promise<void> {
    this.#isStopped = true;
    this.#loop.stop();
    for (const dial of this.#dials.values()) dial.abort("unused");
    const link = this.#welcomed;
    if (link !== null) {
      if (leave) link.frames.send({ kind: "leave" });
      const { promise: closed, resolve } = Promise.withResolvers<void>();
      using _limit = setTimeout(resolve, CLOSE_MS);
      link.socket.once("close", resolve).end();
      await closed;
    }
    for (const id of this.#links.keys()) this.#drop(id);
  }

  #run(input: ChoiceInput): void {
    if (!this.#isStopped) this.#loop.run(input);
  }

  #perform(output: ChoiceOutput): void {
    if (output.kind === "dial") return void this.#dial(output.link, output.address);
    if (output.kind === "close") this.#dials.get(output.link)?.abort(output.reason);
    const link = this.#links.get(output.link);
    if (link === undefined) return;
    if (output.kind === "use") {
      link.frames.send({
        kind: "hello",
        nonce: link.offer?.nonce ?? "",
        instance: this.instance,
        canDescribe: true,
        ...(this.#copy.isCopy && { isCopy: true }),
        ...(this.#copy.wasAccepted && { isResuming: true }),
        ...(this.#options.wantsRemovals() && { hasRelay: true }),
      });
      return;
    }
    const isStalled = !link.socket.connecting && !link.socket.authorized;
    const reason = isStalled ? STALLED_REASON : "no response";
    if (output.reason === "timeout")
      this.#options.onFailure({ address: link.address, reason, isRejection: false });
    this.#drop(output.link);
  }

  async #dial(id: number, address: string): Promise<void> {
    const fail = (reason: string, rejection?: { redirect?: string | undefined }): void => {
      this.#options.onFailure({ address, reason, isRejection: rejection !== undefined });
      this.#drop(id);
      this.#run({ kind: "closed", link: id, redirect: rejection?.redirect });
    };
    const { files, onCopy } = this.#options;
    const { signal } = this.#dials.getOrInsert(id, new AbortController());
    let socket: TLSSocket;
    try {
      socket = await connectToMember(address, UPLINK_PROTOCOL, { files, signal });
    } catch (error) {
      if (signal.reason !== "unused") fail(signal.aborted ? "no response" : errorText(error));
      return;
    } finally {
      this.#dials.delete(id);
    }
    const frames = new FrameSocket<HostMessage>(socket, () => {
      for (let frame = frames.read(); frame !== null; frame = frames.read()) {
        // Members are trusted, so their messages are not validated.
        const message = frame.value as MemberMessage;
        if (!isObject(frame.value)) continue;
        if (message.kind === "rejected") fail(message.reason, message);
        else this.#receive(id, link, message);
        if (message.kind !== "rejected" || !message.isDuplicate || !files.outbound_only) continue;
        this.#copy.rejected(performance.now());
        if (this.#copy.isCopy) onCopy();
      }
    });
    const link: Link = { address, socket, frames, offer: null, pin: "" };
    this.#links.set(id, link);
    socket.on("error", (error) => this.#links.has(id) && fail(errorText(error)));
    socket.on("close", () => this.#links.has(id) && fail("the connection was closed"));
  }

  #receive(id: number, link: Link, message: MemberMessage): void {
    if (message.kind === "offer") {
      const member = verifyMember(link.socket, this.#options.isRemoved);
      if (!member.ok) return void link.socket.destroy(new Error(member.error.message));
      link.offer = message;
      link.pin = member.value.pin;
      this.#run({ ...message, link: id });
    } else if (message.kind === "ping") {
      link.frames.send({ kind: "pong", nonce: message.nonce });
      this.#run({ ...message, link: id });
    } else if (message.kind === "welcome") {
      this.#copy.accepted();
      this.#welcomed = link;
      this.#options.onLink(link);
    } else if (link === this.#welcomed) this.#options.onMessage(message);
  }

  #drop(id: number): void {
    const link = this.#links.get(id);
    this.#links.delete(id);
    link?.socket.destroy();
    if (link !== this.#welcomed) return;
    this.#welcomed = null;
    this.#options.onLink(null);
  }
}

export const STALLED_REASON =
  "TCP connects, but the handshake gets no response; if the network drops large packets, lower this host's MTU";
const CLOSE_MS = 1_000;
