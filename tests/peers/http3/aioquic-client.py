"""An HTTP/3 client that clients.ts controls, with the same commands as quic-go-client/.

It connects only to the loopback address, and exits when its input is closed.
"""

import asyncio
import base64
import json
import os
import socket
import ssl
import sys
from dataclasses import replace
from functools import partial

from aioquic.asyncio import QuicConnectionProtocol
from aioquic.h3.connection import H3_ALPN, ErrorCode, H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection, QuicConnectionId
from aioquic.quic.events import ConnectionTerminated, HandshakeCompleted, StreamReset
from aioquic.quic.packet import QuicFrameType
from aioquic.tls import CipherSuite
from cryptography import x509

# Connections and streams, by the ID of the command that created them.
objects = {}
# The latest session ticket of each connection.
tickets = {}


class Stream:
    def __init__(self, connection, trailers):
        self.connection = connection
        self.id = connection._quic.get_next_available_stream_id()
        self.request_trailers = trailers
        self.headers = None
        self.trailers = {}
        self.body = bytearray()
        self.is_ended = False
        self.error = None


class Connection(QuicConnectionProtocol):
    def __init__(self, quic):
        super().__init__(quic)
        self.http = H3Connection(quic)
        self.streams = {}
        self.is_connected = False
        self.reason = None
        self.changed = asyncio.Event()
        self.sockets = {}

    def quic_event_received(self, event):
        if isinstance(event, HandshakeCompleted):
            self.is_connected = True
        elif isinstance(event, ConnectionTerminated):
            self.reason = f"closed with {event.error_code:#x}: {event.reason_phrase}"
        elif isinstance(event, StreamReset) and event.stream_id in self.streams:
            self.streams[event.stream_id].error = f"reset with {event.error_code:#x}"
        for received in self.http.handle_event(event):
            if isinstance(received, (HeadersReceived, DataReceived)):
                self.receive(self.streams[received.stream_id], received)
        self.changed.set()

    def receive(self, stream, event):
        if isinstance(event, DataReceived):
            stream.body += event.data
        elif stream.headers is None:
            stream.headers = decode(event.headers)
        else:
            stream.trailers = decode(event.headers)
        stream.is_ended |= event.stream_ended

    async def until(self, condition, stream=None):
        while not condition():
            error = (stream and stream.error) or self.reason
            if error:
                raise ConnectionError(error)
            self.changed.clear()
            await self.changed.wait()

    async def bind(self, command, family):
        """Sends all further packets from a new socket, or from the earlier one with the same address."""
        local = command.get("localAddress") or loopback(family)
        self.family = family
        if not command.get("isReturning"):
            loop = asyncio.get_running_loop()
            self.sockets[local], _ = await loop.create_datagram_endpoint(lambda: self, (local, 0), family=family)
        self._transport = self.sockets[local]


def loopback(family):
    return "::1" if family == socket.AF_INET6 else "127.0.0.1"


def decode(fields):
    decoded = {}
    for name, value in fields:
        name, value = name.decode("latin1"), value.decode("latin1")
        decoded[name] = f"{decoded[name]}, {value}" if name in decoded else value
    return decoded


def encode(fields):
    return [(name.encode("latin1"), value.encode("latin1")) for name, value in fields.items()]


async def connect(command):
    config = QuicConfiguration(alpn_protocols=H3_ALPN, server_name=command["serverName"])
    config.idle_timeout = command["idleTimeoutMs"] / 1000
    if "caFile" in command:
        config.load_verify_locations(command["caFile"])
    else:
        config.verify_mode = ssl.CERT_NONE
    if "certFile" in command:
        config.load_cert_chain(command["certFile"], command["keyFile"])
    if "cipher" in command:
        config.cipher_suites = [CipherSuite[command["cipher"]]]
    if "resumes" in command:
        # aioquic would not offer a ticket to another name.
        config.session_ticket = replace(tickets[command["resumes"]], server_name=config.server_name)
    quic = QuicConnection(configuration=config, session_ticket_handler=partial(tickets.__setitem__, command["id"]))
    connection = objects[command["id"]] = Connection(quic)
    is_ipv6 = command.get("isIpv6", False)
    await connection.bind(command, socket.AF_INET6 if is_ipv6 else socket.AF_INET)
    connection.connect((loopback(connection.family), command["port"], *((0, 0) if is_ipv6 else ())))
    await connection.until(lambda: connection.is_connected)
    tls = connection._quic.tls
    if tls.session_resumed:
        return {"cipher": tls.key_schedule.cipher_suite.name, "certificateNames": []}
    names = tls._peer_certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    return {
        "cipher": tls.key_schedule.cipher_suite.name,
        "certificateNames": names.value.get_values_for_type(x509.DNSName),
    }


async def migrate(command):
    connection = objects[command["connection"]]
    # The server issues spare connection IDs after the handshake.
    while not connection._quic._peer_cid_available:
        await connection.ping()
    await connection.bind(command, connection.family)
    connection.change_connection_id()
    await connection.ping()


async def ignore_path_challenges(command):
    quic = objects[command["connection"]]._quic
    handlers = quic._QuicConnection__frame_handlers
    _, epochs = handlers[QuicFrameType.PATH_CHALLENGE]
    handlers[QuicFrameType.PATH_CHALLENGE] = (lambda context, kind, buffer: buffer.pull_bytes(8), epochs)


async def retire_connection_ids(command):
    quic = objects[command["connection"]]._quic
    first = quic._host_cid_seq

    # aioquic's own frames always have a Retire Prior To of 0.
    def write_frame(builder, connection_id):
        frame = builder.start_frame(
            QuicFrameType.NEW_CONNECTION_ID,
            capacity=64,
            handler=quic._on_new_connection_id_delivery,
            handler_args=(connection_id,),
        )
        frame.push_uint_var(connection_id.sequence_number)
        frame.push_uint_var(min(first, connection_id.sequence_number))
        frame.push_uint8(len(connection_id.cid))
        frame.push_bytes(connection_id.cid + connection_id.stateless_reset_token)
        connection_id.was_sent = True

    quic._write_new_connection_id_frame = write_frame
    cid = os.urandom(len(quic.host_cid))
    quic._host_cids.append(QuicConnectionId(cid=cid, sequence_number=first, stateless_reset_token=os.urandom(16)))
    quic._host_cid_seq += 1
    objects[command["connection"]].transmit()


async def has_ticket(command):
    return command["connection"] in tickets


async def allows_early_data(command):
    return tickets[command["connection"]].max_early_data_size is not None


async def ping(command):
    # aioquic delays its acknowledgements by a millisecond.
    await asyncio.sleep(0.002)
    await objects[command["connection"]].ping()


async def update_keys(command):
    connection = objects[command["connection"]]
    # RFC 9001, section 6.1: a key update needs a confirmed handshake.
    while not connection._quic._handshake_confirmed:
        await connection.ping()
    connection.request_key_update()
    await connection.ping()


async def reset_streams(command):
    connection = objects[command["connection"]]
    quic = connection._quic
    for number in range(command["count"]):
        while number >= quic._remote_max_streams_bidi and not connection.reason:
            connection.transmit()
            await asyncio.sleep(0.002)
        if connection.reason:
            return
        quic.reset_stream(number * 4, ErrorCode.H3_REQUEST_CANCELLED)
    connection.transmit()


async def send_raw(command):
    connection = objects[command["connection"]]
    quic = connection._quic
    for _ in range(command["count"]):
        quic.send_stream_data(quic.get_next_available_stream_id(), base64.b64decode(command["data"]))
    connection.transmit()


async def closed(command):
    connection = objects[command["connection"]]
    await connection.until(lambda: connection.reason)
    return {"reason": connection.reason}


async def close(command):
    objects[command["connection"]].close(ErrorCode.H3_NO_ERROR)


async def open_stream(command):
    connection = objects[command["connection"]]
    stream = objects[command["id"]] = Stream(connection, command.get("trailers"))
    connection.streams[stream.id] = stream
    # This is Chromium's order, which differs from quic-go's.
    fields = {":method": command["method"], ":authority": command["authority"], ":scheme": "https"}
    fields |= {":path": command["path"]} | command.get("headers", {})
    connection.http.send_headers(stream.id, encode(fields), end_stream=not command["hasBody"])
    connection.transmit()


def writable_stream(command):
    stream = objects[command["stream"]]
    if stream.error:
        raise RuntimeError(stream.error)
    return stream


async def write(command):
    stream = writable_stream(command)
    stream.connection.http.send_data(stream.id, base64.b64decode(command["data"]), end_stream=False)
    stream.connection.transmit()


async def end(command):
    stream = writable_stream(command)
    if stream.request_trailers:
        stream.connection.http.send_headers(stream.id, encode(stream.request_trailers), end_stream=True)
    else:
        stream.connection.http.send_data(stream.id, b"", end_stream=True)
    stream.connection.transmit()


async def response(command):
    stream = objects[command["stream"]]
    await stream.connection.until(lambda: stream.headers is not None, stream)
    headers = dict(stream.headers)
    return {"status": int(headers.pop(":status")), "headers": headers}


async def read(command):
    stream, count = objects[command["stream"]], command["bytes"]
    await stream.connection.until(lambda: stream.is_ended or len(stream.body) >= count, stream)
    data, stream.body = stream.body[:count], stream.body[count:]
    return {"data": base64.b64encode(data).decode(), "trailers": stream.trailers}


async def cancel(command):
    stream = objects[command["stream"]]
    stream.connection._quic.reset_stream(stream.id, ErrorCode.H3_REQUEST_CANCELLED)
    stream.connection._quic.stop_stream(stream.id, ErrorCode.H3_REQUEST_CANCELLED)
    stream.connection.transmit()


OPERATIONS = {
    "connect": connect,
    "migrate": migrate,
    "ignorePathChallenges": ignore_path_challenges,
    "retireConnectionIds": retire_connection_ids,
    "hasTicket": has_ticket,
    "allowsEarlyData": allows_early_data,
    "ping": ping,
    "updateKeys": update_keys,
    "resetStreams": reset_streams,
    "sendRaw": send_raw,
    "closed": closed,
    "close": close,
    "open": open_stream,
    "write": write,
    "end": end,
    "response": response,
    "read": read,
    "cancel": cancel,
}


async def run(command):
    reply = {"id": command["id"]}
    try:
        reply["result"] = await OPERATIONS[command["op"]](command)
    except Exception as error:
        reply["error"] = f"{type(error).__name__}: {error}"
    print(json.dumps(reply), flush=True)


async def main():
    tasks = set()
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.add(asyncio.create_task(run(json.loads(line))))


asyncio.run(main())
