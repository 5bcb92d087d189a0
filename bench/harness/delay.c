// A proxy that simulates network delay: delay SERVER_PORT. It prints its own port, and forwards
// each byte after half the round-trip time, which is 0 at first. Each input line sets that time in
// µs, and is acknowledged. The proxy spins while bytes are in flight, because timers are too
// coarse, so give it a core of its own.
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { DESCRIPTORS = 4096, PIECE = 1 << 16, EVENTS = 64 };

// Bytes in flight to a descriptor. An empty piece marks the end of the stream.
struct piece {
  struct piece *next;
  long long due;
  int to;
  ssize_t length;
  char bytes[];
};

static struct piece *first, **last = &first;
static int other_end[DESCRIPTORS], open_ways[DESCRIPTORS], events;

static long long now_ns(void) {
  struct timespec t;
  clock_gettime(CLOCK_MONOTONIC, &t);
  return t.tv_sec * 1000000000LL + t.tv_nsec;
}

static int must(int result, const char *what) {
  if (result < 0 || result >= DESCRIPTORS) {
    perror(what);
    exit(1);
  }
  return result;
}

static struct sockaddr_in loopback(int port) {
  return (struct sockaddr_in){.sin_family = AF_INET,
                              .sin_port = htons((unsigned short)port),
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void watch(int descriptor) {
  struct epoll_event event = {.events = EPOLLIN, .data.fd = descriptor};
  must(epoll_ctl(events, EPOLL_CTL_ADD, descriptor, &event), "epoll_ctl");
}

static void join(int from, int to) {
  int on = 1;
  must(setsockopt(from, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on), "setsockopt");
  other_end[from] = to;
  open_ways[from] = 2;
  watch(from);
}

static void admit(int listener, int server_port) {
  int client = must(accept(listener, NULL, NULL), "accept");
  int server = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
  struct sockaddr_in address = loopback(server_port);
  must(connect(server, (struct sockaddr *)&address, sizeof address), "connect");
  join(client, server);
  join(server, client);
}

static void take(int from, long long due) {
  struct piece *piece = malloc(sizeof *piece + PIECE);
  must(piece == NULL ? -1 : 0, "malloc");
  *piece = (struct piece){.due = due, .to = other_end[from]};
  piece->length = recv(from, piece->bytes, PIECE, 0);
  if (piece->length <= 0)
    must(epoll_ctl(events, EPOLL_CTL_DEL, from, NULL), "epoll_ctl");
  *last = piece;
  last = &piece->next;
}

// Shuts one direction of a connection down, and closes both descriptors after the second.
static void end_way(int to) {
  int from = other_end[to];
  shutdown(to, SHUT_WR);
  open_ways[from] = --open_ways[to];
  if (open_ways[to] == 0) {
    close(to);
    close(from);
  }
}

static void pass_on(void) {
  struct piece *piece = first;
  if (piece->length > 0)
    send(piece->to, piece->bytes, (size_t)piece->length, MSG_NOSIGNAL);
  else
    end_way(piece->to);
  if ((first = piece->next) == NULL)
    last = &first;
  free(piece);
}

// Reads a round-trip time from stdin, and returns half of it. Exits at the end of the input.
static long long read_one_way_ns(void) {
  char line[32];
  if (fgets(line, sizeof line, stdin) == NULL)
    exit(0);
  puts("set");
  fflush(stdout);
  return atoll(line) * 1000 / 2;
}

int main(int argc, char **argv) {
  if (argc != 2) {
    fprintf(stderr, "usage: delay SERVER_PORT\n");
    return 2;
  }
  long long one_way_ns = 0;
  int listener = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
  struct sockaddr_in address = loopback(0);
  socklen_t length = sizeof address;
  must(bind(listener, (struct sockaddr *)&address, length), "bind");
  must(listen(listener, 128), "listen");
  must(getsockname(listener, (struct sockaddr *)&address, &length), "getsockname");
  events = must(epoll_create1(0), "epoll_create1");
  watch(listener);
  watch(STDIN_FILENO);
  printf("%d\n", ntohs(address.sin_port));
  fflush(stdout);
  for (;;) {
    struct epoll_event ready[EVENTS];
    int count = epoll_wait(events, ready, EVENTS, first == NULL ? -1 : 0);
    for (int i = 0; i < count; i++) {
      if (ready[i].data.fd == listener)
        admit(listener, atoi(argv[1]));
      else if (ready[i].data.fd == STDIN_FILENO)
        one_way_ns = read_one_way_ns();
      else
        take(ready[i].data.fd, now_ns() + one_way_ns);
    }
    while (first != NULL && first->due <= now_ns())
      pass_on();
  }
}
