/**
 * A minimal ACME CA, so that the demo needs no outside program. It validates HTTP-01 challenges by
 * connecting to a port on loopback. It checks neither signatures nor nonces, so it is only for demos.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { text } from "node:stream/consumers";
import { request } from "undici";
import { errorText } from "#base/errors.ts";
import { sha256 } from "#proxy/control/certificates/acme/jws.ts";
import { keyPairOf } from "#proxy/control/certificates/acme/x509.ts";
import {
  type CertificatePems,
  createCertificateAuthority,
  loadX509,
} from "#replica/driver/certificates/certificates.ts";
import { loopback } from "./host-config.ts";

interface DemoCaOptions {
  /** The port to listen on, or 0 for any. */
  readonly port: number;
  /** The HTTP port to which every hostname "resolves". */
  readonly validationPort: number;
}

interface Order {
  readonly hostname: string;
  readonly token: string;
  status: "pending" | "ready" | "valid" | "invalid";
  error?: { readonly type: string; readonly detail: string };
  chain?: string;
}

export class DemoCa {
  readonly orders: Order[] = [];
  /** Lets a test respond instead of the CA, by returning true. */
  intercept: (path: string, response: ServerResponse) => boolean = () => false;
  readonly #options: DemoCaOptions;
  readonly #root: CertificatePems;
  readonly #server: Server;

  private constructor(options: DemoCaOptions, root: CertificatePems) {
    this.#options = options;
    this.#root = root;
    this.#server = createServer((incoming, response) => {
      if (this.intercept(incoming.url ?? "", response)) return;
      this.#respond(incoming, response).catch((error: unknown) => {
        response
          .writeHead(400)
          .end(JSON.stringify({ type: "malformed", detail: errorText(error) }));
      });
    });
  }

  static async start(options: DemoCaOptions): Promise<DemoCa> {
    const root = await createCertificateAuthority({
      nowMs: Date.now(),
      commonName: "Patina demo CA",
    });
    const ca = new DemoCa(options, root);
    await once(ca.#server.listen(options.port, "127.0.0.1"), "listening");
    return ca;
  }

  get rootPem(): string {
    return this.#root.certificatePem;
  }

  get directoryUrl(): string {
    return this.#url("directory");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections();
    await this.#server[Symbol.asyncDispose]();
  }

  async #respond(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const [, resource = "", id = ""] = (incoming.url ?? "").split("/");
    const signed = JSON.parse((await text(incoming)) || "{}") as Record<string, string>;
    const header = decode(signed["protected"]) as { jwk: object; kid: string };
    const payload = decode(signed["payload"]) as { identifiers: [{ value: string }]; csr: string };
    response.setHeader("replay-nonce", randomBytes(16).toString("base64url"));
    const reply = (body: object, location?: string): void =>
      void response
        .writeHead(location ? 201 : 200, location ? { location } : {})
        .end(JSON.stringify(body));
    if (resource === "nonce") return void response.end();
    if (resource === "directory") {
      return reply({
        newNonce: this.#url("nonce"),
        newAccount: this.#url("account"),
        newOrder: this.#url("new-order"),
      });
    }
    if (resource === "account") {
      // The account's URL ends in its thumbprint, so accounts need not be stored.
      return reply(
        { status: "valid" },
        this.#url("account", sha256(JSON.stringify(header.jwk)).toString("base64url")),
      );
    }
    if (resource === "new-order") {
      const token = randomBytes(16).toString("base64url");
      const created = String(
        this.orders.push({ hostname: payload.identifiers[0].value, token, status: "pending" }) - 1,
      );
      return reply(this.#printOrder(created, "pending"), this.#url("order", created));
    }
    const order = this.orders[Number(id)];
    if (order === undefined) throw new Error("the order does not exist");
    if (resource === "certificate") return void response.end(order.chain);
    if (resource === "challenge") await this.#validate(order, header.kid.split("/").at(-1) ?? "");
    if (resource === "finalize" && order.status === "ready") await this.#issue(order, payload.csr);
    if (resource === "order" || resource === "finalize")
      return reply(this.#printOrder(id, order.status));
    const status = order.status === "ready" ? "valid" : order.status;
    const challenge = {
      type: "http-01",
      url: this.#url("challenge", id),
      token: order.token,
      status,
      error: order.error,
    };
    reply(resource === "challenge" ? challenge : { status, challenges: [challenge] });
  }

  #printOrder(id: string, status: string): object {
    const [authorization, finalize, certificate] = ["authorization", "finalize", "certificate"].map(
      (one) => this.#url(one, id),
    );
    return { status, authorizations: [authorization], finalize, certificate };
  }

  async #validate(order: Order, thumbprint: string): Promise<void> {
    const path = `/.well-known/acme-challenge/${order.token}`;
    const url = `http://${loopback(this.#options.validationPort)}${path}`;
    const { statusCode, body } = await request(url, {
      headers: { host: order.hostname },
      reset: true,
    });
    order.status = (await body.text()) === `${order.token}.${thumbprint}` ? "ready" : "invalid";
    if (order.status === "invalid")
      order.error = {
        type: "unauthorized",
        detail: `wrong response with status ${statusCode} for ${path}`,
      };
  }

  async #issue(order: Order, csr: string): Promise<void> {
    const x509 = await loadX509();
    const leaf = await x509.X509CertificateGenerator.create({
      subject: [{ O: ["Patina demo"] }],
      issuer: new x509.X509Certificate(this.rootPem).subject,
      publicKey: new x509.Pkcs10CertificateRequest(Buffer.from(csr, "base64url")).publicKey,
      signingKey: keyPairOf(this.#root.keyPem).privateKey,
      signingAlgorithm: { name: "ECDSA", hash: "SHA-256" },
      notBefore: new Date(Date.now() - 60_000),
      notAfter: new Date(Date.now() + LIFETIME_MS),
      extensions: [
        new x509.SubjectAlternativeNameExtension([{ type: "dns", value: order.hostname }]),
      ],
    });
    order.chain = leaf.toString("pem");
    order.status = "valid";
  }

  #url(...segments: readonly string[]): string {
    const { port } = this.#server.address() as { port: number };
    return `http://${loopback(port)}/${segments.join("/")}`;
  }
}

function decode(base64url = ""): unknown {
  return JSON.parse(Buffer.from(base64url, "base64url").toString() || "{}");
}

const LIFETIME_MS = 6 * 86_400_000;
