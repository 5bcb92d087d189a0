// A minimal Redis client for the C driver: one connection, RESP2, and no nested arrays.
#ifndef C_REDIS_H
#define C_REDIS_H

#include "c_line.h"
#include <fencelock.h>
#ifdef _WIN32
#include <winsock2.h>
typedef SOCKET redis_socket;
#define redis_close closesocket
#else
#include <arpa/inet.h>
#include <sys/socket.h>
#include <unistd.h>
typedef int redis_socket;
#define redis_close close
#endif

// A reply: the elements of an array, or one value. Each is a text; a missing value is "nil".
struct redis_reply {
  int is_error;
  size_t count;
  struct text *values;
};

static void redis_free_reply(struct redis_reply *reply) {
  for (size_t i = 0; i < reply->count; i++)
    free(reply->values[i].bytes);
  free(reply->values);
}

static void redis_write(redis_socket server, const char *bytes, size_t length) {
  for (size_t done = 0; done < length;) {
    int sent = (int)send(server, bytes + done, (int)(length - done), 0);
    if (sent <= 0)
      abort();
    done += (size_t)sent;
  }
}

static char redis_read_byte(redis_socket server) {
  char byte = 0;
  if (recv(server, &byte, 1, 0) != 1)
    abort();
  return byte;
}

// Reads one value as text, and returns its type. For an array, the text is its length.
static char redis_read_value(redis_socket server, struct text *read) {
  char type = redis_read_byte(server);
  append(read, "%s", "");
  for (char byte; (byte = redis_read_byte(server)) != '\n';)
    if (byte != '\r')
      append(read, "%c", byte);
  if (type != '$')
    return type;
  long length = strtol(read->bytes, NULL, 10);
  read->length = 0;
  append(read, "%s", length < 0 ? "nil" : "");
  for (long i = 0; length >= 0 && i < length + 2; i++) {
    char byte = redis_read_byte(server);
    if (i < length)
      append(read, "%c", byte);
  }
  return type;
}

static struct redis_reply redis_call(redis_socket server, fencelock_command command) {
  struct text request = {0}, first = {0};
  append(&request, "*%zu\r\n", command.count);
  for (size_t i = 0; i < command.count; i++) {
    size_t length = command.lengths != NULL ? command.lengths[i] : strlen(command.words[i]);
    append(&request, "$%zu\r\n%.*s\r\n", length, (int)length, command.words[i]);
  }
  redis_write(server, request.bytes, request.length);
  free(request.bytes);

  char type = redis_read_value(server, &first);
  size_t count = type == '*' ? strtoul(first.bytes, NULL, 10) : 1;
  struct redis_reply reply = {type == '-', count, non_null(calloc(count + 1, sizeof first))};
  if (type != '*') {
    reply.values[0] = first;
    return reply;
  }
  free(first.bytes);
  for (size_t i = 0; i < count; i++)
    if (redis_read_value(server, &reply.values[i]) == '*')
      abort();
  return reply;
}

// Connects to redis://host:port/db, whose database is optional. Aborts on any failure.
static redis_socket redis_connect(const char *url) {
  char host[256], database[16] = "0";
  unsigned short port = 0;
#ifdef _WIN32
  WSADATA unused;
  WSAStartup(MAKEWORD(2, 2), &unused);
#endif
  if (sscanf(url, "redis://%255[^:]:%hu/%15[0-9]", host, &port, database) < 2)
    abort();
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
  address.sin_addr.s_addr = inet_addr(strcmp(host, "localhost") == 0 ? "127.0.0.1" : host);
  redis_socket server = socket(AF_INET, SOCK_STREAM, 0);
  if (connect(server, (struct sockaddr *)&address, sizeof address) != 0)
    abort();
  if (strcmp(database, "0") != 0) {
    const char *words[] = {"SELECT", database};
    struct redis_reply reply = redis_call(server, (fencelock_command){2, words, NULL});
    if (reply.is_error)
      abort();
    redis_free_reply(&reply);
  }
  return server;
}

#endif
