// Writes to Redis with hiredis, but only while the lease holds. Link with -lhiredis, too.
#include <fencelock.h>
#include <hiredis/hiredis.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static redisReply *send_call(redisContext *redis, fencelock_script_call *call, int with_source) {
  fencelock_command sent;
  fencelock_script_call_command(call, with_source, &sent, NULL);
  return redisCommandArgv(redis, (int)sent.count, (const char **)sent.words, sent.lengths);
}

// Returns whether the command has run. If Redis itself failed, *error stays NULL.
static int run(redisContext *redis, fencelock_lease *lease, fencelock_command command,
               fencelock_error **error) {
  fencelock_script_call *call = NULL;
  if (fencelock_fenced_call(lease, NULL, 0, 0, NULL, 0, &command, 1, &call, error) != FENCELOCK_OK)
    return 0;
  redisReply *reply = send_call(redis, call, 0);
  if (reply && reply->type == REDIS_REPLY_ERROR && strncmp(reply->str, "NOSCRIPT", 8) == 0) {
    freeReplyObject(reply);
    reply = send_call(redis, call, 1);
  }
  fencelock_script_call_free(call);
  int has_run = reply && reply->type == REDIS_REPLY_ARRAY;
  if (has_run) {
    long long status = reply->element[0]->integer;             // the commands' replies follow
    long long names_lock = status == 0 && reply->elements > 1; // only for a set
    redisReply *failed = reply->element[status < 0 ? -status : names_lock];
    has_run = !fencelock_fenced_check(lease, NULL, 0, status, failed->str, failed->len, error);
  }
  freeReplyObject(reply);
  return has_run;
}

int main(void) {
  char host[256], *url = getenv("REDIS_URL");
  int port = 6379;
  fencelock_client *client = NULL;
  fencelock_lease *lease = NULL;
  fencelock_error *error = NULL;
  if (!url || sscanf(url, "redis://%255[^:/]:%d", host, &port) < 1)
    return 2;
  redisContext *redis = redisConnect(host, port);
  const char *words[] = {"SET", "{invoice-17}:total", "5"};
  int ok =
      !fencelock_connect(NULL, NULL, &client, &error) &&
      !fencelock_acquire(client, "invoice-17", FENCELOCK_AUTO_LENGTH, 5000, NULL, &lease, &error) &&
      run(redis, lease, (fencelock_command){.count = 3, .words = words}, &error);
  puts(ok ? "written" : error ? fencelock_error_message(error) : "Redis has failed");
  fencelock_error_free(error);
  fencelock_lease_free(lease);
  fencelock_client_free(client);
  redisFree(redis);
  return !ok;
}
