/*
 * Moves bytes between pairs of sockets without calling JavaScript. Either socket may use TLS.
 *
 * Only the common case is handled here: bytes arrive, and the other socket accepts all of them. Anything
 * else (a full send buffer, an end of stream, an error) halts the pair, and the event goes to JavaScript.
 * `../socket-bridge.ts` then stops the bridge and continues with the ordinary socket code.
 *
 * The scratch buffers and the splice pipe are shared by all pairs, and hold no data between events.
 * Bytes that a socket does not accept are copied to memory that belongs to that socket.
 */
#include "frame-cursor.h"
#include "poller.h"
#include "tls.h"
#include <errno.h>
#include <fcntl.h>

constexpr int READ_BYTES = 262144;
/* The plaintext of this much ciphertext and one earlier partial record fits in READ_BYTES. */
constexpr int TLS_READ_BYTES = 131072;
/* See `../socket-memory.ts`. */
constexpr int SMALL_READ_BYTES = 16384;
/* Maximum number of consecutive reads from one socket before the other sockets are served. */
constexpr int READS_MAX = 2;
/* After a read of this size, the next one uses `splice`, which costs more than a copy for small reads. */
constexpr int BULK_BYTES = 32768;
/* The outcome of a socket whose peer has sent close_notify. See `BRIDGE_STATE` in `../binding.ts`. */
constexpr int TLS_ENDED = 1;

/* The layout of `BRIDGE_STATE` in `../binding.ts`. */
typedef struct {
  double bytes, outcome;
  FrameCursor cursor;
} State;

/* One socket of a pair, and the direction that starts at it. */
typedef struct {
  bool is_bridged, is_halted, is_bulk, has_frames;
  int other;
  State state; /* `bytes` counts the plaintext read from this socket that JavaScript has not collected. */
  Tls *tls;
  Bytes unsent; /* Bytes for this socket, already encrypted if it uses TLS. */
} Side;

typedef struct {
  Side side;
  /* Membership in the list of sockets with uncollected counts. It can outlast the bridge. */
  bool is_listed;
  int next_listed;
} Slot;

struct Bridges {
  Slot *slots; /* Indexed by descriptor. */
  size_t slot_count;
  int first_listed; /* -1 if the list is empty. */
  unsigned char received[READ_BYTES], decrypted[READ_BYTES];
};

typedef enum { DRAINED, READ_MORE, HALT } Progress;

static Side *side_of(Poller *poller, int fd) {
  Bridges *bridges = poller->bridges;
  if (bridges == nullptr || (size_t)fd >= bridges->slot_count) return nullptr;
  return bridges->slots[fd].side.is_bridged ? &bridges->slots[fd].side : nullptr;
}

static void count_bytes(Bridges *bridges, int fd, size_t count) {
  Slot *slot = &bridges->slots[fd];
  slot->side.state.bytes += (double)count;
  if (slot->is_listed) return;
  slot->is_listed = true;
  slot->next_listed = bridges->first_listed;
  bridges->first_listed = fd;
}

static Progress fail(Side *side, int error) {
  side->state.outcome = -error;
  return HALT;
}

/* Copies bytes out of a scratch buffer. The pair halts, so a side never has two such copies. */
static Progress keep_unsent(Side *side, Bytes bytes) {
  unsigned char *copy = malloc(bytes.length);
  if (copy == nullptr) return fail(side, ENOMEM);
  side->unsent = (Bytes){memcpy(copy, bytes.at, bytes.length), bytes.length};
  return HALT;
}

/* Returns false if the pair must halt. */
static bool send_to(Side *side, int fd, Bytes bytes) {
  if (side->tls != nullptr) {
    TlsResult result = tls_encrypt(side->tls, fd, bytes);
    if (result.flags != 0) {
      fail(side, EPROTO);
      return false;
    }
    bytes = result.output;
  }
  // An error is ignored here, because JavaScript's attempt to send the same bytes reports it.
  ssize_t count = send(fd, bytes.at, bytes.length, MSG_NOSIGNAL);
  size_t sent = count < 0 ? 0 : (size_t)count;
  if (sent < bytes.length) keep_unsent(side, (Bytes){bytes.at + sent, bytes.length - sent});
  return sent == bytes.length;
}

static Progress copy_once(Poller *poller, int fd, Side *from, Side *to) {
  Bridges *bridges = poller->bridges;
  size_t capacity = from->tls == nullptr ? READ_BYTES : TLS_READ_BYTES;
  if (*poller->is_cautious) capacity = SMALL_READ_BYTES;
  ssize_t count = recv(fd, bridges->received, capacity, 0);
  if (count < 0) return errno == EAGAIN ? DRAINED : fail(from, errno);
  // The next read, in JavaScript, finds the end of the stream again.
  if (count == 0) return HALT;
  from->is_bulk = count >= BULK_BYTES;
  Progress progress = (size_t)count == capacity ? READ_MORE : DRAINED;
  Bytes plain = {bridges->received, (size_t)count};
  if (from->tls != nullptr) {
    TlsResult result = tls_decrypt(from->tls, fd, plain, (Bytes){bridges->decrypted, READ_BYTES});
    if (result.output.length > 0) progress = keep_unsent(from, result.output);
    if (result.flags & FAILED) return fail(from, EPROTO);
    if (result.flags & PEER_ENDED) {
      from->state.outcome = TLS_ENDED;
      progress = HALT;
    }
    plain = (Bytes){bridges->decrypted, result.plain_length};
  }
  if (plain.length == 0) return progress;
  count_bytes(bridges, fd, plain.length);
  if (from->has_frames) advance_frames(&from->state.cursor, plain);
  return send_to(to, from->other, plain) ? progress : HALT;
}

static Progress splice_once(Poller *poller, int fd, Side *from, Side *to) {
  Bridges *bridges = poller->bridges;
  ssize_t count = splice(fd, nullptr, poller->pipe[1], nullptr, READ_BYTES, SPLICE_F_NONBLOCK);
  if (count < 0 && errno != EAGAIN) return fail(from, errno);
  // `splice` also returns nothing at TCP urgent data, so only `recv` can confirm that the socket is
  // drained.
  if (count <= 0) return copy_once(poller, fd, from, to);
  from->is_bulk = count >= BULK_BYTES;
  count_bytes(bridges, fd, (size_t)count);
  ssize_t left = empty_pipe(poller, from->other, (size_t)count, bridges->received);
  if (left < 0) return fail(from, (int)-left);
  return left == 0 ? READ_MORE : keep_unsent(to, (Bytes){bridges->received, (size_t)left});
}

bool bridge_event(Poller *poller, int fd, uint32_t events) {
  Side *from = side_of(poller, fd);
  if (from == nullptr || from->is_halted) return false;
  Side *to = side_of(poller, from->other);
  bool has_hung_up = events & (EPOLLERR | EPOLLHUP | EPOLLRDHUP);
  Progress progress = has_hung_up ? HALT : events & EPOLLIN ? READ_MORE : DRAINED;
  bool is_opaque = from->tls == nullptr && to->tls == nullptr && !from->has_frames;
  for (int reads = 0; progress == READ_MORE && reads < READS_MAX; reads++) {
    bool should_splice = is_opaque && from->is_bulk && !*poller->is_cautious && has_pipe(poller);
    progress = should_splice ? splice_once(poller, fd, from, to) : copy_once(poller, fd, from, to);
  }
  if (progress == DRAINED || (progress == READ_MORE && poll_again(poller, fd))) return true;
  from->is_halted = to->is_halted = true;
  // JavaScript counts these bytes only after the batch, in which every other pair could block too.
  if (to->unsent.length > 0) *poller->is_cautious = 1;
  return false;
}

/* Removes one side from its pair. The other side halts, so it never uses this descriptor again. */
static void remove_side(Poller *poller, int fd, Side *side) {
  Side *other = side_of(poller, side->other);
  if (other != nullptr && other->other == fd) other->is_halted = true;
  free(side->unsent.at);
  *side = (Side){0};
}

void drop_bridge(Poller *poller, int fd) {
  Side *side = side_of(poller, fd);
  if (side != nullptr) remove_side(poller, fd, side);
}

void free_bridges(Poller *poller) {
  if (poller->bridges != nullptr) free(poller->bridges->slots);
  free(poller->bridges);
  poller->bridges = nullptr;
}

static bool reserve_slot(Poller *poller, int fd) {
  if (poller->bridges == nullptr) {
    poller->bridges = calloc(1, sizeof(Bridges));
    if (poller->bridges == nullptr) return false;
    poller->bridges->first_listed = -1;
  }
  return make_room(&poller->bridges->slots, &poller->bridges->slot_count, sizeof(Slot), (size_t)fd);
}

static State *state_at(Call *call, int index) {
  Bytes state = bytes_of(call, call->args[index]);
  require(call, state.length == sizeof(State), "expected the bridge state");
  return (State *)state.at;
}

napi_value start_bridge(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 7);
  Poller *poller = call.self;
  int client = own_at(&call, 0), machine = own_at(&call, 2);
  Tls *client_tls = tls_at(&call, 1), *machine_tls = tls_at(&call, 3);
  State *state = state_at(&call, 4);
  bool has_frames = int_at(&call, 5) == 1, has_unread = int_at(&call, 6) == 1;
  if (!call.is_ok) return nullptr;
  bool is_free = client != machine && side_of(poller, client) == nullptr && side_of(poller, machine) == nullptr;
  require(&call, is_free, "expected two sockets without a bridge");
  if (!call.is_ok) return nullptr;
  if (!reserve_slot(poller, client > machine ? client : machine)) return int_result(&call, -ENOMEM);
  if (has_unread && !(poll_again(poller, client) && poll_again(poller, machine))) {
    return int_result(&call, -errno);
  }
  Slot *slots = poller->bridges->slots;
  slots[client].side = (Side){.is_bridged = true, .other = machine, .tls = client_tls};
  slots[machine].side = (Side){.is_bridged = true, .other = client, .tls = machine_tls,
                               .has_frames = has_frames, .state.cursor = state->cursor};
  return int_result(&call, 0);
}

napi_value stop_bridge(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = own_at(&call, 0);
  State *state = state_at(&call, 1);
  Side *side = call.is_ok ? side_of(call.self, fd) : nullptr;
  require(&call, side != nullptr, "expected a bridged socket");
  if (!call.is_ok) return nullptr;
  napi_value unsent = nullptr;
  *state = side->state;
  if (side->unsent.length > 0 &&
      napi_create_buffer_copy(env, side->unsent.length, side->unsent.at, nullptr, &unsent) != napi_ok) {
    state->outcome = -ENOMEM;
  }
  remove_side(call.self, fd, side);
  return unsent;
}

napi_value next_bridged(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  State *state = state_at(&call, 0);
  if (!call.is_ok) return nullptr;
  Bridges *bridges = ((Poller *)call.self)->bridges;
  while (bridges != nullptr && bridges->first_listed >= 0) {
    int fd = bridges->first_listed;
    Slot *slot = &bridges->slots[fd];
    bridges->first_listed = slot->next_listed;
    slot->is_listed = false;
    state->bytes = slot->side.state.bytes;
    slot->side.state.bytes = 0;
    if (state->bytes > 0) return int_result(&call, fd);
  }
  return int_result(&call, -1);
}
