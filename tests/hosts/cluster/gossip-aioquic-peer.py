"""A gossip peer on aioquic with Corrosion's TLS rules: it offers no ALPN and rejects any offer.

Usage: gossip-aioquic-peer.py DIRECTORY PATINA_PORT

It prints its port, and echoes each bidirectional stream. It also dials Patina, and sends a datagram, a
unidirectional stream and a bidirectional stream in each of ROUNDS rounds. Both roles update their keys.
"""

import asyncio
import logging
import os
import sys

from aioquic import tls
from aioquic.asyncio import QuicConnectionProtocol, connect, serve
from aioquic.quic.configuration import QuicConfiguration

ROUNDS = 3
FRAME = b"\x00\x00\x00\x05hello"
directory, patina_port = sys.argv[1], int(sys.argv[2])
# aioquic logs each rejected ALPN offer as a warning.
logging.getLogger("quic").setLevel(logging.ERROR)

pull_client_hello = tls.pull_client_hello
create_context = tls.Context.__init__


def pull_hello_without_alpn(buffer):
    hello = pull_client_hello(buffer)
    if hello.alpn_protocols is not None:
        raise tls.AlertNoApplicationProtocol("no protocol is configured")
    return hello


def create_mutual_context(context, *args, **options):
    create_context(context, *args, **options)
    context._request_client_certificate = True


tls.pull_client_hello = pull_hello_without_alpn
tls.Context.__init__ = create_mutual_context


def configure(role):
    configuration = QuicConfiguration(is_client=role == "client", max_datagram_frame_size=65535)
    configuration.load_cert_chain(*(os.path.join(directory, f"{role}.{kind}") for kind in ("pem", "key")))
    configuration.load_verify_locations(os.path.join(directory, "ca.pem"))
    return configuration


class Echo(QuicConnectionProtocol):
    def quic_event_received(self, event):
        if hasattr(event, "end_stream"):
            if event.stream_id == 4 and event.end_stream:
                self.request_key_update()
            self._quic.send_stream_data(event.stream_id, event.data, event.end_stream)


async def main():
    # Retry and session tickets are optional for a server, and a client must handle both.
    server = await serve(
        "127.0.0.1",
        0,
        configuration=configure("server"),
        create_protocol=Echo,
        retry=True,
        session_ticket_handler=lambda ticket: None,
    )
    print(server._transport.get_extra_info("sockname")[1], flush=True)
    async with connect("127.0.0.1", patina_port, configuration=configure("client")) as client:
        for _ in range(ROUNDS):
            reader, writer = await client.create_stream()
            writer.write(FRAME)
            writer.write_eof()
            assert await reader.read() == FRAME
            _, one_way = await client.create_stream(is_unidirectional=True)
            one_way.write(FRAME)
            one_way.write_eof()
            client._quic.send_datagram_frame(b"ping")
            await client.ping()
            client.request_key_update()
            await client.ping()
            # A receiver may keep its old keys for three probe timeouts (RFC 9001, section 6.5).
            await asyncio.sleep(0.5)
        await asyncio.Event().wait()


asyncio.run(main())
