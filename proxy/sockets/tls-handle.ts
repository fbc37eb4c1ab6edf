/** Client or server TLS on top of a native connection. It decrypts reads and encrypts writes. */
import { X509Certificate } from "node:crypto";
import { constants } from "node:os";
import { identityError } from "./peer-identity.ts";
import type { Place } from "#routing/types.ts";
import { type Binding, TLS_FLAG, TLS_STATE, type TlsCalls } from "./binding.ts";
import type { PeerCertificate } from "./core/client-tls.ts";
import type { NativeHandle } from "./native-handle.ts";
import { poison } from "./poison.ts";
import {
  type HandleOwner,
  type SocketHandle,
  type TlsContext,
  type TlsCredential,
  type TlsPeer,
  WRITE_PENDING,
} from "./types.ts";

/** Scratch buffers that a thread's TLS connections share. They hold no data between calls. */
export class TlsBuffers {
  readonly calls: TlsCalls;
  readonly state = new Int32Array(new ArrayBuffer(TLS_STATE.fields * 4));
  readonly output = Buffer.allocUnsafeSlow(OUTPUT_BYTES_MAX);
  readonly #input = Buffer.allocUnsafeSlow(WRITE_BYTES_MAX);
  readonly #inputByRoom = new Map<number, Buffer>();

  constructor(binding: Binding) {
    this.calls = binding.openTls(this.state, this.output);
  }

  /**
   * Returns a ciphertext buffer small enough that its plaintext, plus one previously incomplete
   * record, fits into the reader's buffer. No plaintext is then left over when the reader pauses.
   * The views are cached, because readers use only a few buffer sizes.
   */
  inputFor({ length }: Buffer): Buffer {
    let input = this.#inputByRoom.get(length);
    if (input === undefined) {
      input = this.#input.subarray(0, length - RECORD_BYTES_MAX);
      this.#inputByRoom.set(length, input);
    }
    return input;
  }
}

/**
 * The side of a TLS connection. A server has `first`, the bytes already read. A client has the
 * `peer` that it connects to.
 */
type TlsRole =
  | (ServerRole & { readonly context: TlsContext; readonly peer?: undefined })
  | { readonly context: TlsContext; readonly first?: undefined; readonly peer: TlsPeer };

/** See `TlsHandshake`. */
interface ServerRole {
  readonly first: Buffer;
  readonly credentials: readonly TlsCredential[];
  readonly scope: Uint8Array;
  readonly isAcmeChallenge: boolean;
  readonly onStep: (() => void) | undefined;
}

export class TlsHandle implements SocketHandle, HandleOwner {
  readonly #tls: TlsBuffers;
  readonly #tcp: NativeHandle;
  /** The connection's ID in the addon, or -1 if it has no OpenSSL state. */
  #id = -1;
  readonly #context: TlsContext;
  /** The server to connect to. Undefined if this side is the server. */
  readonly #peer: TlsPeer | undefined;
  #owner!: HandleOwner;
  #first: Buffer | null;
  #onStep: (() => void) | undefined;
  #isSecure = false;
  #isPeerVerified = false;
  #hasPeerEnded = false;
  #requiresCloseNotify = false;
  /**
   * Whether the TCP connection has unsent bytes. `#isWriting` is set if the owner is waiting for
   * them.
   */
  #isBackpressured = false;
  #isWriting = false;
  #whenSent: (() => void) | null = null;
  /**
   * Bytes of TLS protocol output that reads have produced while the TCP connection is
   * backpressured.
   */
  #protocolOutputBytes = 0;

  constructor(tls: TlsBuffers, tcp: NativeHandle, role: TlsRole) {
    const { context, first, peer } = role;
    this.#tls = tls;
    this.#tcp = tcp;
    this.#context = context;
    this.#peer = peer;
    if (role.peer === undefined) this.#openAsServer(role);
    this.#first = first === undefined || first.length === 0 ? null : first;
  }

  start(owner: HandleOwner): void {
    this.#owner = owner;
    this.#tcp.start(this);
    if (this.#peer !== undefined || (this.#first === null && this.#id >= 0)) return;
    this.#tcp.pause();
    process.nextTick(() => this.#takeFirst());
  }

  get remoteAddress(): string {
    return this.#tcp.remoteAddress;
  }

  get fd(): number {
    return this.#tcp.fd;
  }

  /** The parts that a `SocketBridge` needs, or null unless the connection is secure in both directions. */
  get bridgeParts(): { readonly tcp: NativeHandle; readonly tls: TlsCalls } | null {
    return this.#isSecure && !this.#hasPeerEnded ? { tcp: this.#tcp, tls: this.#tls.calls } : null;
  }

  /** Sends bytes that a bridge has already encrypted, ahead of any later write. */
  writeEncrypted(bytes: Uint8Array): void {
    const status = this.#tcp.write(bytes);
    if (status === WRITE_PENDING) this.#isBackpressured = true;
    else if (status < 0) this.#owner.handleWritten(status);
  }

  placeOf(side: "local" | "remote"): Place | undefined {
    return this.#tcp.placeOf(side);
  }

  peerCertificate(): PeerCertificate | null {
    const { calls } = this.#tls;
    const der = this.#isSecure ? calls.peerCertificate(this.#id) : undefined;
    if (der === undefined) return null;
    const error = this.#isPeerVerified ? null : (calls.failureOf(this.#id) ?? "CERT_REJECTED");
    return { der, error };
  }

  requireCloseNotify(): void {
    this.#requiresCloseNotify = true;
  }

  pause(): void {
    this.#tcp.pause();
  }

  resume(): void {
    if (!this.#hasPeerEnded) this.#tcp.resume();
  }

  write(bytes: Uint8Array): number {
    const { calls, state } = this.#tls;
    let status = this.#isSecure ? 0 : -constants.errno.ENOTCONN;
    for (let at = 0; at < bytes.length && status >= 0; at += WRITE_BYTES_MAX) {
      const isWhole = bytes.length <= WRITE_BYTES_MAX;
      calls.encrypt(this.#id, isWhole ? bytes : bytes.subarray(at, at + WRITE_BYTES_MAX), 0);
      status = state[TLS_STATE.flags] === TLS_FLAG.failed ? BAD_PROTOCOL : this.#sendOutput();
    }
    this.#isWriting = status === WRITE_PENDING;
    return status;
  }

  /** Sends the bytes, the close_notify alert and the FIN together, which saves two packets. */
  writeLast(bytes: Uint8Array): number {
    const isSingle = bytes.length > 0 && bytes.length <= WRITE_BYTES_MAX;
    if (!isSingle || !this.#isSecure || this.#isBackpressured) return this.write(bytes);
    const { calls, state, output } = this.#tls;
    calls.encrypt(this.#id, bytes, 1);
    if (state[TLS_STATE.flags] === TLS_FLAG.failed) return BAD_PROTOCOL;
    const length = state[TLS_STATE.outputLength] as number;
    const status = this.#tcp.writeCopy(output, length, true);
    poison(output, 0, length);
    this.#isBackpressured = this.#isWriting = status === WRITE_PENDING;
    return status;
  }

  writePair(first: Uint8Array, second: Buffer): number {
    const fits = first.length <= PLAIN_BYTES_MAX && first.length + second.length <= WRITE_BYTES_MAX;
    if (!fits || !this.#isSecure) return this.writeAll([first, second]);
    const { calls, state } = this.#tls;
    calls.encryptPair(this.#id, first, second);
    const status = state[TLS_STATE.flags] === TLS_FLAG.failed ? BAD_PROTOCOL : this.#sendOutput();
    this.#isWriting = status === WRITE_PENDING;
    return status;
  }

  writeCopy(bytes: Uint8Array, length: number): number {
    return this.write(bytes.subarray(0, length));
  }

  writeAll(pieces: readonly Uint8Array[]): number {
    let status = 0;
    for (const piece of pieces) if (status >= 0) status = this.write(piece);
    return status;
  }

  shutdown(then: () => void): void {
    if (this.#isSecure) {
      this.#tls.calls.end(this.#id);
      this.#sendOutput();
    }
    if (this.#isBackpressured) this.#whenSent = then;
    else this.#tcp.shutdown(then);
  }

  close(isReset: boolean): void {
    if (this.#id >= 0) this.#tls.calls.close(this.#id);
    this.#id = -1;
    this.#isSecure = false;
    this.#tcp.close(isReset);
  }

  // ------------------------------------------------------------ callbacks from the TCP handle

  get readBuffer(): Buffer {
    return this.#tls.inputFor(this.#owner.readBuffer);
  }

  handleRead(length: number): void {
    this.#decrypt(this.readBuffer, length);
  }

  handleEnded(): void {
    if (!this.#requiresCloseNotify) this.handleCloseNotify();
    else if (!this.#hasPeerEnded) this.#owner.handleFailed(-constants.errno.ECONNRESET);
  }

  handleCloseNotify(): void {
    if (!this.#isSecure) return this.#owner.handleFailed(-constants.errno.ECONNRESET);
    this.#hasPeerEnded = true;
    this.#tcp.pause();
    this.#owner.handleEnded();
  }

  handleWritten(status: number): void {
    const wasWriting = this.#isWriting;
    this.#isBackpressured = this.#isWriting = false;
    this.#protocolOutputBytes = 0;
    if (wasWriting || status < 0) this.#owner.handleWritten(status);
    else if (this.#whenSent !== null) this.#tcp.shutdown(this.#whenSent);
  }

  handleFailed(errno: number): void {
    this.#owner.handleFailed(errno);
  }

  handleClosed(): void {
    this.#owner.handleClosed();
  }

  handleConnected(): void {
    this.#owner.handleConnected();
    const id = this.#tcp.fd;
    if (id < 0) return;
    const { serverName = "", isHttp2 } = this.#peer as TlsPeer;
    if (this.#tls.calls.openAsClient(id, this.#context, serverName, isHttp2 ? 1 : 0) === 0) {
      return this.#owner.handleFailed(NO_MEMORY);
    }
    this.#id = id;
    this.#decrypt(this.readBuffer, 0);
  }

  handleSecured(): void {
    throw new Error("nested TLS is not supported");
  }

  #openAsServer({ credentials, scope, isAcmeChallenge, onStep }: ServerRole): void {
    const { calls } = this.#tls;
    this.#onStep = onStep;
    if (calls.openAsServer(this.#tcp.fd, this.#context, scope, isAcmeChallenge ? 1 : 0) === 0)
      return;
    this.#id = this.#tcp.fd;
    for (const credential of credentials) calls.useCredential(this.#id, credential);
  }

  #takeFirst(): void {
    const first = this.#first;
    this.#first = null;
    if (this.#id < 0 || first === null) return this.#owner.handleFailed(NO_MEMORY);
    this.#tcp.resume();
    this.#decrypt(first, first.length);
  }

  #decrypt(bytes: Buffer, length: number): void {
    const { calls, state } = this.#tls;
    const owner = this.#owner;
    const plainLength = calls.decrypt(this.#id, bytes, length, owner.readBuffer);
    const flags = state[TLS_STATE.flags] as number;
    if (!this.#isSecure) this.#onStep?.();
    const isAnswered = state[TLS_STATE.outputLength] === 0 || this.#sendProtocolOutput();
    if ((flags & TLS_FLAG.failed) !== 0) return owner.handleFailed(BAD_PROTOCOL, this.#failure());
    if (!isAnswered) return owner.handleFailed(BAD_PROTOCOL);
    if ((flags & TLS_FLAG.secure) !== 0) this.#endHandshake(flags);
    if (plainLength > 0 && this.#isSecure) owner.handleRead(plainLength);
    if ((flags & TLS_FLAG.peerEnded) !== 0 && this.#id >= 0) this.handleCloseNotify();
  }

  #endHandshake(flags: number): void {
    if (this.#peer !== undefined && !this.#isCertificateOf(this.#peer)) {
      return this.#owner.handleFailed(BAD_PROTOCOL, "ERR_TLS_CERT_ALTNAME_INVALID");
    }
    this.#isSecure = true;
    this.#isPeerVerified = (flags & TLS_FLAG.unverified) === 0;
    const isHttp2 = (flags & TLS_FLAG.http2) !== 0;
    this.#owner.handleSecured({ isHttp2, isResumed: (flags & TLS_FLAG.resumed) !== 0 });
  }

  /**
   * Checks the certificate's names with Node's rules, so that both socket implementations accept
   * the same certificates.
   */
  #isCertificateOf({ identity, otherIdentity }: TlsPeer): boolean {
    if (identity === null) return true;
    const der = this.#tls.calls.peerCertificate(this.#id);
    if (der === undefined) return false;
    const certificate = new X509Certificate(der).toLegacyObject();
    return identityError(certificate, identity, otherIdentity) === undefined;
  }

  /** Returns the reason for the last TLS failure as a Node-style error code. */
  #failure(): string | undefined {
    const text = this.#tls.calls.failureOf(this.#id);
    if (text === undefined || text === text.toUpperCase()) return text;
    return `ERR_SSL_${text.toUpperCase().replaceAll(" ", "_")}`;
  }

  /**
   * Sends the TLS protocol output that a read produced. Returns false if the write fails, or if the
   * peer keeps triggering replies without reading them.
   */
  #sendProtocolOutput(): boolean {
    if (this.#isBackpressured)
      this.#protocolOutputBytes += this.#tls.state[TLS_STATE.outputLength] as number;
    return this.#protocolOutputBytes <= PROTOCOL_OUTPUT_BYTES_MAX && this.#sendOutput() >= 0;
  }

  #sendOutput(): number {
    const { output, state } = this.#tls;
    const length = state[TLS_STATE.outputLength] as number;
    const status = length === 0 ? 0 : this.#tcp.writeCopy(output, length);
    poison(output, 0, length);
    if (status === WRITE_PENDING) this.#isBackpressured = true;
    return status;
  }
}

const NO_MEMORY = -constants.errno.ENOMEM;
const BAD_PROTOCOL = -constants.errno.EPROTO;
/** Maximum number of bytes to encrypt in one call, equal to the largest read. */
const WRITE_BYTES_MAX = 262_144;
/** Maximum plaintext in one record. */
const PLAIN_BYTES_MAX = 16_384;
/** Maximum record size: the plaintext plus the expansion that TLS 1.2 allows (RFC 5246 section 6.2.3). */
const RECORD_BYTES_MAX = PLAIN_BYTES_MAX + 2_048;
/** Smallest record size that a client can negotiate with `max_fragment_length` (RFC 6066 section 4). */
const FRAGMENT_BYTES_MIN = 512;
/** Record header (5), IV (16), MAC (48) and padding (16) of the least compact CBC cipher. */
const RECORD_OVERHEAD_BYTES_MAX = 85;
/** The largest write in the smallest records, plus one record for a pending key update or alert. */
const OUTPUT_BYTES_MAX =
  (WRITE_BYTES_MAX / FRAGMENT_BYTES_MIN) * (FRAGMENT_BYTES_MIN + RECORD_OVERHEAD_BYTES_MAX) +
  RECORD_BYTES_MAX;
/** Limit on unsent TLS protocol output, which is more than any handshake needs. */
const PROTOCOL_OUTPUT_BYTES_MAX = 65_536;
