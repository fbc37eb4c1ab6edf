"""The client of http3-fuzzer.ts. For each line `PORT SEED` it runs one QUIC connection to 127.0.0.1 and prints how it ended.

aioquic supplies valid keys, so that mutated frames get past packet protection. Depending on its seed, a case
mutates TLS messages, QUIC frames or HTTP/3 frames, and resets streams, loses packets, changes its port and
updates its keys at random moments.
"""

import random
import select
import socket
import ssl
import sys
import time

import pylsqpack
from aioquic.buffer import encode_uint_var
from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.crypto import CryptoPair
from aioquic.tls import CipherSuite

encrypt_packet = CryptoPair.encrypt_packet
CIPHERS = [CipherSuite.AES_128_GCM_SHA256, CipherSuite.AES_256_GCM_SHA384, CipherSuite.CHACHA20_POLY1305_SHA256]
PATHS = [b"/small", b"/large", b"/echo", b"/trailers", b"/abort", b"/hints", b"/never"]


def mutate(rng, data, keeps_length=False):
    data = bytearray(data)
    for _ in range(rng.randint(1, 3) if data else 0):
        # Types and lengths are near the start.
        at = rng.randrange(min(len(data), rng.choice([8, 64, len(data)])))
        kind = rng.randrange(2 if keeps_length else 4)
        if kind == 0:
            data[at] = rng.choice([0, 1, 0x3F, 0x40, 0x7F, 0x80, 0xFF, rng.randrange(32), rng.randrange(256)])
        elif kind == 1:
            data[at] ^= 1 << rng.randrange(8)
        elif kind == 2:
            data[at:at] = rng.choice([rng.randbytes(4), data[: rng.randrange(64)]])
        elif len(data) > 8:
            del data[at : at + rng.randint(1, 4)]
    return bytes(data)


def frame(kind, payload):
    return encode_uint_var(kind) + encode_uint_var(len(payload)) + payload


def section(fields):
    return frame(1, pylsqpack.Encoder().encode(0, fields)[1])


class Case:
    def __init__(self, port, seed):
        self.rng = rng = random.Random(seed)
        self.server = ("127.0.0.1", port)
        self.layer = rng.choice(["tls", "quic", "quic", "http", "http", "none", "none"])
        self.loss = rng.choice([0, 0, 0.1])
        config = QuicConfiguration(alpn_protocols=["h3"], verify_mode=ssl.CERT_NONE, initial_rtt=0.005)
        config.server_name = rng.choice(["a.test", "a.test", "certified.test", None])
        config.cipher_suites = [rng.choice(CIPHERS)]
        config.max_stream_data = rng.choice([1, 5000, 1 << 20])
        if self.layer == "tls":
            config.alpn_protocols = rng.choice([["h3"], ["h3"], ["h3"], ["h2"], None])
        self.quic = QuicConnection(configuration=config)
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.outcome = None
        self.is_connected = False
        self.unsent = {}
        CryptoPair.encrypt_packet = lambda *args: self.encrypt(*args)
        if self.layer == "tls":
            self.mutate_tls()

    def encrypt(self, pair, header, payload, number):
        if self.layer == "quic" and self.rng.random() < 0.06:
            payload = mutate(self.rng, payload, keeps_length=True)
        return encrypt_packet(pair, header, payload, number)

    def mutate_tls(self):
        push = self.quic._push_crypto_data

        def push_mutated():
            for buffer in self.quic._crypto_buffers.values():
                data = buffer.data
                if self.rng.random() < (0.4 if data else 0.05):
                    buffer.seek(0)
                    buffer.push_bytes(mutate(self.rng, data or b"\x18\0\0\x01\0"))
            push()

        self.quic._push_crypto_data = push_mutated

    def exchange(self, seconds):
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            for _ in range(0 if self.rng.random() < self.loss else self.rng.choice([1] * 9 + [2])):
                self.socket.sendto(datagram, self.server)
        while select.select([self.socket], [], [], seconds)[0]:
            seconds = 0
            datagram = self.socket.recv(2048)
            if self.rng.random() >= self.loss:
                self.quic.receive_datagram(datagram, self.server, time.monotonic())
        if self.quic._closing_event is not None:
            self.outcome = f"closed {self.quic._closing_event.error_code:#x}"
        elif self.quic.get_timer() <= time.monotonic():
            self.quic.handle_timer(time.monotonic())
        while event := self.quic.next_event():
            self.is_connected |= isinstance(event, events.HandshakeCompleted)

    def request(self):
        rng = self.rng
        body = [bytes(rng.choice([0, 1, 2000, 20000])) for _ in range(rng.choice([0, 0, 1, 3]))]
        fields = [(b":method", rng.choice([b"GET", b"HEAD", b"POST", b"PUT"])), (b":scheme", b"https")]
        fields += [(b":authority", b"a.test"), (b":path", rng.choice(PATHS))]
        if rng.random() < 0.5:
            fields.append((b"content-length", b"%d" % sum(map(len, body))))
        fields += [(b"cookie", b"x" * rng.choice([0, 9, 30]))] * rng.choice([0, 1, 80])
        frames = [section(fields), *(frame(0, part) for part in body)]
        frames += [section([(b"x-trailer", b"1")])] * rng.choice([0, 0, 1])
        if self.layer == "http" and rng.random() < 0.3:
            at = rng.randrange(len(frames))
            frames[at] = rng.choice([mutate(rng, frames[at]), frames[-1], frame(rng.randrange(40), b"\0") + frames[at]])
        return b"".join(frames)

    def step(self):
        rng, quic = self.rng, self.quic
        action = rng.choice(["open"] * 4 + ["send"] * 8 + ["reset", "stop", "port", "keys", "control", "wait"])
        stream = rng.choice(list(self.unsent) or [None])
        is_new = action == "open" or stream is None
        if is_new:
            stream = quic.get_next_available_stream_id()
            self.unsent[stream] = self.request()
            action = "send"
        if action == "send" and self.unsent[stream] is not None:
            data, count = self.unsent[stream], rng.choice([1, 30, 5000, 10**6, 10**6])
            is_last = count >= len(data) and rng.random() < 0.8
            self.unsent[stream] = None if is_last else data[count:]
            if is_new or self.is_writable(stream):
                quic.send_stream_data(stream, data[:count], is_last)
        elif action == "reset" and stream in quic._streams:
            quic.reset_stream(stream, rng.choice([0x100, 0x10C]))
        elif action == "stop" and stream in quic._streams:
            quic.stop_stream(stream, 0x10C)
        elif action == "port":
            self.socket.close()
            self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            self.socket.bind((f"127.0.0.{rng.randint(1, 3)}", 0))
            quic.change_connection_id()
        elif action == "keys" and quic._handshake_confirmed:
            quic.request_key_update()
        elif action == "control" and self.layer == "http":
            priority = frame(0xF0700, encode_uint_var(rng.randrange(20) * 4) + b"u=1, i")
            data = rng.choice([priority, priority, mutate(rng, priority), frame(7, b"\0"), rng.randbytes(5)])
            quic.send_stream_data(rng.choice([2, 2, quic.get_next_available_stream_id(True)]), data)
        if rng.random() < 0.6:
            self.exchange(0.01 if action == "wait" else 0.001)

    def is_writable(self, stream):
        return stream in self.quic._streams and self.quic._streams[stream].sender._reset_error_code is None

    def run(self):
        self.quic.connect(self.server, time.monotonic())
        for _ in range(10 if self.layer in ("tls", "quic") else 200):
            if not (self.is_connected or self.outcome):
                self.exchange(0.01)
        if self.is_connected:
            self.quic.send_stream_data(2, b"\0" + frame(4, b""))
            for _ in range(self.rng.choice([3, 20, 60])):
                if not self.outcome:
                    self.step()
        # Some connections are abandoned with their streams open.
        if self.rng.random() < 0.8:
            self.quic.close(0x100)
            for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
                self.socket.sendto(datagram, self.server)
        return self.outcome or ("served" if self.is_connected else "no handshake")


for line in sys.stdin:
    port, seed = line.split()
    case = Case(int(port), seed)
    try:
        print(case.run(), flush=True)
    except Exception as error:
        # After a mutation, the server's replies can contradict aioquic's own state.
        if case.layer not in ("tls", "quic"):
            raise
        print(f"client {type(error).__name__}", flush=True)
    case.socket.close()
