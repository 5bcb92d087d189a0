#include <fencelock.hpp>
#include <hiredis/hiredis.h>
#include <set>

int main() {
  char host[256];
  int port = 6379;
  if (const char *url = getenv("REDIS_URL");
      !url || sscanf(url, "redis://%255[^:/]:%d", host, &port) < 1)
    return 2;
  const std::unique_ptr<redisContext, void (*)(redisContext *)> redis(redisConnect(host, port),
                                                                      redisFree);

  const std::set<std::string> items = {"item-7", "item-2", "item-7"};
  auto client = fencelock::Client::connect();
  auto leases = client.acquire_all({items.begin(), items.end()});
  const fencelock::Fenced fenced(leases);
  const auto call = fenced.script_call({{"DECRBY", "stock:item-7", "2"}, {"DECR", "stock:item-2"}});
  std::vector<const char *> words;
  std::vector<size_t> lengths;
  for (std::string_view word : call.by_source()) {
    words.push_back(word.data());
    lengths.push_back(word.size());
  }
  auto *reply = static_cast<redisReply *>(
      redisCommandArgv(redis.get(), int(words.size()), words.data(), lengths.data()));
  if (!reply || reply->type != REDIS_REPLY_ARRAY)
    return 1;
  const long long status = reply->element[0]->integer;
  const redisReply *failure = reply->element[std::max(1LL, -status)];
  fenced.check_status(status, {failure->str, failure->len}); // throws after a loss
  freeReplyObject(reply);
  leases.release();
}
