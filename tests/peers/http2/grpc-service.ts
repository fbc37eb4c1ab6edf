/**
 * A grpc-js test service with one method of each of the four call types. Messages are raw bytes, so
 * no schema is needed.
 */
import {
  Metadata,
  type sendUnaryData,
  Server,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerReadableStream,
  type ServerUnaryCall,
  type ServerWritableStream,
  status,
} from "@grpc/grpc-js";

/** The test server. Call `start` once, and `stop` when done. */
export class GrpcService {
  readonly #server = new Server({ "grpc.max_receive_message_length": -1 });
  readonly #hanging: ((call: UnaryCall) => void)[] = [];

  /** Listens on a free port and returns it. */
  start(): Promise<number> {
    this.#server.addService(DEFINITION, {
      unary: (call: UnaryCall, answer: sendUnaryData<Buffer>) => this.#answer(call, answer),
      collect,
      list,
      chat,
    });
    return new Promise((resolve, reject) => {
      this.#server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (error, port) => {
        if (error) reject(error);
        else resolve(port);
      });
    });
  }

  /** Shuts the server down and aborts calls in progress. */
  stop(): void {
    this.#server.forceShutdown();
  }

  /**
   * Resolves with the next unary call whose message is `hang`, which never gets a response. Call
   * this before making that call.
   */
  nextHanging(): Promise<UnaryCall> {
    return new Promise((resolve) => this.#hanging.push(resolve));
  }

  /**
   * Echoes the message, returns the `x-asked` metadata as `x-seen`, and adds a trailer. The message
   * `fail` gets an error.
   */
  #answer(call: UnaryCall, answer: sendUnaryData<Buffer>): void {
    const { request, metadata } = call;
    if (request.equals(HANG)) return this.#hanging.shift()?.(call);
    const seen = new Metadata();
    for (const name of ["", "-bin"]) {
      for (const value of metadata.get(`x-asked${name}`)) seen.add(`x-seen${name}`, value);
    }
    call.sendMetadata(seen);
    const trailer = new Metadata();
    trailer.set("x-last", "trailer");
    if (request.equals(FAIL)) answer({ ...FAILURE, metadata: trailer });
    else answer(null, request, trailer);
  }
}

type UnaryCall = ServerUnaryCall<Buffer, Buffer>;

function collect(call: ServerReadableStream<Buffer, Buffer>, answer: sendUnaryData<Buffer>): void {
  const seen: string[] = [];
  call.on("data", (message: Buffer) => seen.push(message.toString()));
  call.on("end", () => answer(null, Buffer.from(seen.join())));
}

function list(call: ServerWritableStream<Buffer, Buffer>): void {
  for (const part of call.request.toString().split(",")) call.write(Buffer.from(part));
  call.end();
}

function chat(call: ServerDuplexStream<Buffer, Buffer>): void {
  call.on("data", (message: Buffer) => call.write(message));
  call.on("end", () => call.end());
}

/** Identity function that serves as the serializer and deserializer. */
export const same = (message: Buffer): Buffer => message;

export const PATHS = {
  unary: "/test.Echo/Unary",
  collect: "/test.Echo/Collect",
  list: "/test.Echo/List",
  chat: "/test.Echo/Chat",
};
/** The error for the message `fail`. Its details require percent-encoding in `grpc-message`. */
export const FAILURE = { code: status.FAILED_PRECONDITION, details: "not so – 100 %" };

const BYTES = {
  requestSerialize: same,
  requestDeserialize: same,
  responseSerialize: same,
  responseDeserialize: same,
};
const DEFINITION = {
  unary: { path: PATHS.unary, requestStream: false, responseStream: false, ...BYTES },
  collect: { path: PATHS.collect, requestStream: true, responseStream: false, ...BYTES },
  list: { path: PATHS.list, requestStream: false, responseStream: true, ...BYTES },
  chat: { path: PATHS.chat, requestStream: true, responseStream: true, ...BYTES },
};
const HANG = Buffer.from("hang");
const FAIL = Buffer.from("fail");
