/**
 * The HTTP server of the containers in Docker tests. It responds with `WHOAMI_NAME` and the request's
 * head. It is linked statically, so that its image needs no base image from a registry.
 */
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void respond(int client) {
  char head[8192] = {0};
  for (size_t length = 0; strstr(head, "\r\n\r\n") == NULL;) {
    ssize_t count = read(client, head + length, sizeof head - 1 - length);
    if (count <= 0) return;
    length += (size_t)count;
  }
  const char *name = getenv("WHOAMI_NAME");
  dprintf(client, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nName: %s\n%s", name ? name : "", head);
}

int main(void) {
  // The first process of a container ignores SIGTERM unless it has a handler.
  signal(SIGTERM, _exit);
  signal(SIGCHLD, SIG_IGN);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(80)};
  int server = socket(AF_INET, SOCK_STREAM, 0);
  if (bind(server, (struct sockaddr *)&address, sizeof address) != 0 || listen(server, SOMAXCONN) != 0) {
    perror("cannot listen on port 80");
    return 1;
  }
  for (;;) {
    int client = accept(server, NULL, NULL);
    if (client >= 0 && fork() == 0) {
      respond(client);
      _exit(0);
    }
    close(client);
  }
}
