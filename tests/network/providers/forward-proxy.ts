/** Runs a forward proxy for CONNECT requests. The arguments are its port and the required `USER:PASSWORD`. */
import { createServer } from "node:http";
import { connect } from "node:net";
import { pipeline } from "node:stream";
import { splitHostPort } from "#base/net/host-port.ts";

const [port, login = ""] = process.argv.slice(2);

createServer()
  .on("connect", ({ url = "", headers }, client) => {
    client.on("error", () => client.destroy());
    if (headers["proxy-authorization"] !== `Basic ${btoa(login)}`)
      return void client.end("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
    const target = connect({ ...splitHostPort(url), noDelay: true }, () =>
      client.write("HTTP/1.1 200 OK\r\n\r\n"),
    );
    pipeline(client, target, client, () => target.destroy());
  })
  .listen(Number(port), () => process.stdout.write("ready\n"));
