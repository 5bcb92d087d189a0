// The C driver's operation `fenced`.
#ifndef C_FENCED_H
#define C_FENCED_H

#include "c_redis.h"

// Builds the script's call for the request's commands, whose words are separated by ',' and ';'.
static int32_t build_call(const struct request *request, const fencelock_lease *lease,
                          fencelock_script_call **call, fencelock_error **error) {
  const struct field *all = field(request, "commands"), *mark = field(request, "mark");
  char *copy = non_null(strdup(all->value));
  const char **words = non_null(calloc(all->length + 1, sizeof *words)), **next = words;
  fencelock_command *commands = non_null(calloc(all->length + 1, sizeof *commands));
  size_t count = 0;
  char separator = ';';
  for (char *word = copy; separator != '\0';) {
    if (separator == ';')
      commands[count++].words = next;
    commands[count - 1].count++;
    *next++ = word;
    word += strcspn(word, ",;");
    separator = *word;
    *word++ = '\0';
  }
  const char *name = value(request, "name");
  int32_t status = fencelock_fenced_call(
      lease, name, strlen(name), number(request, "fence"), mark != NULL ? mark->value : NULL,
      mark != NULL ? mark->length : 0, commands, count, call, error);
  free(commands);
  free(words);
  free(copy);
  return status;
}

static struct redis_reply send_call(const char *url, const fencelock_script_call *call) {
  redis_socket server = redis_connect(url);
  fencelock_command command;
  fencelock_script_call_command(call, 0, &command, NULL);
  struct redis_reply reply = redis_call(server, command);
  if (reply.is_error && strncmp(reply.values[0].bytes, "NOSCRIPT", 8) == 0) {
    redis_free_reply(&reply);
    fencelock_script_call_command(call, 1, &command, NULL);
    reply = redis_call(server, command);
  }
  redis_close(server);
  return reply;
}

// `lease` is NULL if the request has a name and a fence instead.
static int32_t fenced(const struct request *request, const fencelock_lease *lease, struct text *out,
                      fencelock_error **error) {
  fencelock_script_call *call = NULL;
  int32_t status = build_call(request, lease, &call, error);
  if (status != FENCELOCK_OK)
    return status;
  struct redis_reply reply = send_call(value(request, "url"), call);
  fencelock_script_call_free(call);
  if (reply.is_error) {
    append(out, "err usage message=");
    append_encoded(out, reply.values[0].bytes, reply.values[0].length);
  } else {
    const char *name = value(request, "name");
    long long result = strtoll(reply.values[0].bytes, NULL, 10);
    size_t at = result < 0 ? (size_t)-result : 1;
    struct text failure = result <= 0 && at < reply.count ? reply.values[at] : (struct text){0};
    status = fencelock_fenced_check(lease, name, strlen(name), result, failure.bytes,
                                    failure.length, error);
    append(out, "ok replies=");
    for (size_t i = 1; i < reply.count; i++) {
      append_encoded(out, ",", i > 1);
      append_encoded(out, reply.values[i].bytes, reply.values[i].length);
    }
  }
  redis_free_reply(&reply);
  return status;
}

#endif
