/*
 * Generates the platform's requests: `clients PORT APPS CLIENTS REQUESTS_PER_CLIENT`.
 *
 * The clients behave like those of `../../platform/traffic.ts`. Each chooses an app by Zipf's law, makes a
 * full TLS handshake, checks that every response comes from a machine of that app, and is replaced after
 * its last request. Half of them use HTTP/2. A client has one request in flight at most.
 *
 * Each line on stdin sets the requests per second: 0 pauses, and -1 sends without pauses. The program
 * responds with a line of JSON that describes the time since the previous line.
 */
#include "tls-client.h"
#include <time.h>

enum { DATA = 0, RST_STREAM = 3, SETTINGS = 4, GOAWAY = 7, FRAME_HEAD_BYTES = 9, END_STREAM = 1, ACK = 1 };
enum { ATTEMPTS_MAX = 3, BUFFER_BYTES = 8192, EVENTS_MAX = 256, LATENCIES_MAX = 1 << 22 };

typedef struct {
  int fd, app, requests_left, stream;
  /* How often the current request has been sent, or 0 if there is none. */
  int attempts;
  bool is_http2, is_connected, is_closing, is_listed;
  double due_ms;
  char hostname[24];
  size_t input_length, plain_length, body_length;
  uint8_t input[BUFFER_BYTES], plain[BUFFER_BYTES + 1];
  char digits[MACHINE_DIGITS + 1];
  TlsClient tls;
} Client;

static int epoll, port, apps, client_count, requests_per_client;
static double *zipf_sums;
/* A ring of the clients that can send a request. */
static Client **idle;
static long idle_head, idle_tail;
static double rate, next_due_ms;
static long completed, failed, retried, handshakes;
static const char *last_failure = "";
static float latencies_ms[LATENCIES_MAX];

static double now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1e3 + time.tv_nsec / 1e6;
}

static int choose_app(void) {
  double wanted = drand48() * zipf_sums[apps - 1];
  int low = 0, high = apps - 1;
  while (low < high) {
    int middle = (low + high) / 2;
    if (zipf_sums[middle] > wanted) high = middle;
    else low = middle + 1;
  }
  return low;
}

static void reconnect(Client *client) {
  if (client->fd > 0) close(client->fd);
  if (client->requests_left == 0) {
    client->requests_left = requests_per_client;
    client->app = choose_app();
  }
  snprintf(client->hostname, sizeof client->hostname, "app-%06d.test", client->app);
  client->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
  client->is_connected = client->is_closing = client->tls.is_secure = false;
  client->input_length = client->plain_length = 0;
  client->stream = -1;
  struct sockaddr_in address = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}, {0}};
  require(setsockopt(client->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) == 0, "socket");
  require(connect(client->fd, (struct sockaddr *)&address, sizeof address) == 0 || errno == EINPROGRESS, "connect");
  struct epoll_event event = {EPOLLOUT, {.ptr = client}};
  require(epoll_ctl(epoll, EPOLL_CTL_ADD, client->fd, &event) == 0, "epoll_ctl");
}

/* The messages are small, so the socket accepts all bytes. The next read reports an error. */
static void send_bytes(Client *client, const uint8_t *bytes, size_t length) {
  send(client->fd, bytes, length, MSG_NOSIGNAL);
}

static void send_plain(Client *client, const void *plain, size_t length) {
  uint8_t output[TLS_OUTPUT_BYTES];
  send_bytes(client, output, tls_encrypt(&client->tls, plain, length, output));
}

static void send_request(Client *client) {
  char request[128];
  client->attempts++;
  client->body_length = 0;
  if (!client->is_http2) {
    const char *format = "GET / HTTP/1.1\r\nHost: %s\r\nUser-Agent: patina-bench\r\n\r\n";
    return send_plain(client, request, snprintf(request, sizeof request, format, client->hostname));
  }
  // RFC 7541: the static entries for GET, https and /, then :authority and user-agent as literals.
  int length = sprintf(request + FRAME_HEAD_BYTES, "\x82\x87\x84\x01%c%s\x0f\x2b\x0cpatina-bench",
                       (int)strlen(client->hostname), client->hostname);
  client->stream += 2;
  memcpy(request, (uint8_t[]){0, 0, length, 1, 5, 0, 0, client->stream >> 8, client->stream}, FRAME_HEAD_BYTES);
  send_plain(client, request, FRAME_HEAD_BYTES + length);
}

static void list_as_idle(Client *client) {
  if (!client->is_listed) idle[idle_tail++ % client_count] = client;
  client->is_listed = true;
}

/* Counts a failed request or handshake, and replaces the client. */
static void fail(Client *client, const char *reason) {
  failed++;
  last_failure = reason;
  client->attempts = client->requests_left = 0;
  reconnect(client);
}

/* Ends a request whose response is complete. Returns false if the connection has been replaced. */
static bool finish(Client *client) {
  bool is_valid = client->body_length == BODY_BYTES && strspn(client->digits, "0123456789") == MACHINE_DIGITS;
  if (!is_valid) return fail(client, "an error response"), false;
  if (app_of(atol(client->digits), apps) != client->app) return fail(client, "another app's response"), false;
  latencies_ms[completed++ % LATENCIES_MAX] = now_ms() - client->due_ms;
  if (client->attempts > 1) retried++;
  client->attempts = 0;
  if (--client->requests_left == 0 || client->is_closing) return reconnect(client), false;
  list_as_idle(client);
  return true;
}

/* Reconnects, and then retries a request without a response, as browsers do. */
static void handle_close(Client *client) {
  if (!client->tls.is_secure) return fail(client, "the connection closed during the handshake");
  if (client->attempts >= ATTEMPTS_MAX) return fail(client, "the connection closed without a response");
  if (client->attempts > 0 && client->body_length > 0) return fail(client, "a truncated response");
  reconnect(client);
}

static void add_body(Client *client, const uint8_t *bytes, size_t length) {
  for (size_t at = 0; at < length && client->body_length + at < MACHINE_DIGITS; at++) {
    client->digits[client->body_length + at] = bytes[at];
  }
  client->body_length += length;
}

/* This and the next function return false if the connection has been replaced. */
static bool parse_http1(Client *client) {
  char *text = (char *)client->plain;
  text[client->plain_length] = '\0';
  char *head_end = strstr(text, "\r\n\r\n");
  if (head_end == NULL) return true;
  if (strncmp(text, "HTTP/1.1 200", 12) != 0) return fail(client, "an error response"), false;
  client->body_length = 0;
  add_body(client, (uint8_t *)head_end + 4, text + client->plain_length - head_end - 4);
  if (client->body_length < BODY_BYTES) return true;
  *head_end = '\0';
  client->is_closing = strstr(text, "onnection: close") != NULL;
  client->plain_length = 0;
  return finish(client);
}

static bool parse_http2(Client *client) {
  uint8_t *frame = client->plain, *end = frame + client->plain_length;
  while (end - frame >= FRAME_HEAD_BYTES) {
    int length = frame[0] << 16 | frame[1] << 8 | frame[2], type = frame[3], flags = frame[4];
    uint8_t *payload = frame + FRAME_HEAD_BYTES;
    if (end - payload < length) break;
    frame = payload + length;
    if (type == SETTINGS && !(flags & ACK)) send_plain(client, "\0\0\0\4\1\0\0\0\0", FRAME_HEAD_BYTES);
    if (type == RST_STREAM) return fail(client, "a stream reset"), false;
    if (type == GOAWAY) client->is_closing = true;
    if (type == GOAWAY && client->attempts == 0) return reconnect(client), false;
    if (type == DATA) add_body(client, payload, length);
    if (type < RST_STREAM && (flags & END_STREAM) && !finish(client)) return false;
  }
  client->plain_length = end - frame;
  memmove(client->plain, frame, client->plain_length);
  return true;
}

static void handle_secure(Client *client) {
  // The preface, empty settings, and a connection window of 1 GiB.
  static const char PREFACE[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0\0\0\4\10\0\0\0\0\0\100\0\0\0";
  uint8_t output[TLS_OUTPUT_BYTES];
  size_t length = tls_finish(&client->tls, output);
  if (client->is_http2) length += tls_encrypt(&client->tls, PREFACE, sizeof PREFACE - 1, output + length);
  send_bytes(client, output, length);
  handshakes++;
  if (client->attempts > 0) send_request(client);
  else list_as_idle(client);
}

static void receive(Client *client) {
  ssize_t count = recv(client->fd, client->input + client->input_length, BUFFER_BYTES - client->input_length, 0);
  if (count < 0 && errno == EAGAIN) return;
  if (count <= 0) return handle_close(client);
  uint8_t *record = client->input, *end = record + client->input_length + count;
  while (end - record >= TLS_HEADER_BYTES) {
    size_t length = record[3] << 8 | record[4];
    uint8_t *content = record + TLS_HEADER_BYTES, *next = content + length;
    if (next > end) break;
    TlsEvent event = tls_receive(&client->tls, record, &length);
    record = next;
    if (event == TLS_ALERT) return handle_close(client);
    if (event == TLS_INVALID) return fail(client, "a wrong certificate or protocol, or an invalid record");
    if (event == TLS_SECURE) handle_secure(client);
    if (event != TLS_DATA) continue;
    if (length > BUFFER_BYTES - client->plain_length) return fail(client, "an oversized response");
    memcpy(client->plain + client->plain_length, content, length);
    client->plain_length += length;
    if (!(client->is_http2 ? parse_http2(client) : parse_http1(client))) return;
  }
  client->input_length = end - record;
  memmove(client->input, record, client->input_length);
}

static void handle_event(Client *client) {
  if (client->is_connected) return receive(client);
  client->is_connected = true;
  uint8_t output[TLS_OUTPUT_BYTES];
  send_bytes(client, output, tls_start(&client->tls, client->hostname, client->is_http2 ? "h2" : "http/1.1", output));
  require(epoll_ctl(epoll, EPOLL_CTL_MOD, client->fd, &(struct epoll_event){EPOLLIN, {.ptr = client}}) == 0, "epoll_ctl");
}

/* Sends the requests that are due. A request that has to wait for an idle client keeps its due time. */
static void send_due_requests(void) {
  double now = now_ms();
  while (rate != 0 && idle_head < idle_tail && (rate < 0 || next_due_ms <= now)) {
    Client *client = idle[idle_head++ % client_count];
    client->is_listed = false;
    if (!client->tls.is_secure) continue;
    client->due_ms = rate < 0 ? now : next_due_ms;
    if (rate > 0) next_due_ms += 1e3 / rate;
    send_request(client);
  }
}

static int compare_floats(const void *left, const void *right) {
  return (*(const float *)left > *(const float *)right) - (*(const float *)left < *(const float *)right);
}

static void handle_command(const Client *clients) {
  char line[32] = "";
  if (read(STDIN_FILENO, line, sizeof line - 1) <= 0) exit(0);
  long count = completed < LATENCIES_MAX ? completed : LATENCIES_MAX, pending = 0;
  qsort(latencies_ms, count, sizeof(float), compare_floats);
  for (int at = 0; at < client_count; at++) pending += clients[at].attempts > 0 || !clients[at].tls.is_secure;
  long overdue = rate > 0 && next_due_ms < now_ms() ? (now_ms() - next_due_ms) * rate / 1e3 : 0;
  printf("{\"completed\":%ld,\"failed\":%ld,\"retried\":%ld,\"handshakes\":%ld,\"pending\":%ld,\"overdue\":%ld,"
         "\"p99Ms\":%f,\"lastFailure\":\"%s\"}\n",
         completed, failed, retried, handshakes, pending, overdue, count == 0 ? 0 : latencies_ms[count * 99 / 100],
         last_failure);
  fflush(stdout);
  completed = failed = retried = handshakes = 0;
  if (atof(line) != rate) next_due_ms = now_ms();
  rate = atof(line);
}

int main(int argc, char **argv) {
  require(argc == 5, "reading the arguments");
  port = atoi(argv[1]), apps = atoi(argv[2]), client_count = atoi(argv[3]), requests_per_client = atoi(argv[4]);
  Client *clients = calloc(client_count, sizeof *clients);
  idle = calloc(client_count, sizeof *idle);
  zipf_sums = calloc(apps, sizeof *zipf_sums);
  require(clients != NULL && idle != NULL && zipf_sums != NULL, "calloc");
  for (int app = 0; app < apps; app++) zipf_sums[app] = (app == 0 ? 0 : zipf_sums[app - 1]) + 1.0 / (app + 1);
  srand48(1);
  epoll = epoll_create1(0);
  require(epoll_ctl(epoll, EPOLL_CTL_ADD, STDIN_FILENO, &(struct epoll_event){EPOLLIN, {NULL}}) == 0, "watching stdin");
  for (int at = 0; at < client_count; at++) {
    clients[at].is_http2 = at % 2 == 0;
    clients[at].app = choose_app();
    // The first clients leave at different times, so that new connections arrive at a steady rate.
    clients[at].requests_left = 1 + at * requests_per_client / client_count;
    reconnect(&clients[at]);
  }
  for (;;) {
    struct epoll_event events[EVENTS_MAX];
    // The timeout adds up to a millisecond to a request's latency.
    int count = epoll_wait(epoll, events, EVENTS_MAX, rate > 0 ? 1 : -1);
    for (int at = 0; at < count; at++) {
      if (events[at].data.ptr == NULL) handle_command(clients);
      else handle_event(events[at].data.ptr);
    }
    send_due_requests();
  }
}
