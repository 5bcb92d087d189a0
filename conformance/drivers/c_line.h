// The drivers' line protocol in C. See ../README.md.
#ifndef C_LINE_H
#define C_LINE_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// A growable string.
struct text {
  char *bytes;
  size_t length, capacity;
};

// A decoded key=value pair. The value is NUL-terminated, and may also contain NULs.
struct field {
  char *key, *value;
  size_t length;
};

struct request {
  char *id;
  const char *op;
  struct field fields[16];
  size_t count;
  char *line;
};

void *non_null(void *pointer);
unsigned long long boot_ns(void);
[[gnu::format(printf, 2, 3)]] void append(struct text *text, const char *format, ...);
void append_encoded(struct text *text, const char *bytes, size_t length);
// Writes the text as one line to standard output, and frees it.
void write_line(struct text *text);
struct request *read_request(const char *line);
void free_request(struct request *request);
// Returns NULL if the key is missing.
const struct field *field(const struct request *request, const char *key);
// Returns an empty string if the key is missing.
const char *value(const struct request *request, const char *key);
uint64_t number(const struct request *request, const char *key);

#endif
