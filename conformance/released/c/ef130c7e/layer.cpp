// The C++ layer: moves, scopes, exceptions and codes.
#include "check.h"
#include <fencelock.hpp>
#include <type_traits>

using namespace std::chrono_literals;
using fencelock::errc;

static_assert(!std::is_copy_constructible_v<fencelock::Lease>);
static_assert(!std::is_copy_constructible_v<fencelock::Client>);
static_assert(std::is_nothrow_move_constructible_v<fencelock::Lease>);
static_assert(std::is_nothrow_move_assignable_v<fencelock::Client>);

template <class Call> static fencelock::error thrown(Call call) {
  try {
    call();
  } catch (const fencelock::error &error) {
    return error;
  }
  CHECK(!"nothing was thrown");
  abort();
}

static void a_scope_releases(fencelock::Client &client) {
  {
    auto lease = client.acquire("a", fencelock::Options().ttl(5min).label("me"), 60s);
    CHECK(lease && lease.is_held() && lease.fence() > 0 && lease.remaining() <= 5min);
    CHECK(!client.try_acquire("a"));
    auto moved = std::move(lease);
    CHECK(!lease.is_held() && moved.is_held());
    CHECK(thrown([&] { lease.check(); }).code() == errc::invalid_argument);
    moved.renew();
  }
  auto again = client.acquire("a", 0ms); // the scope's release came first
  CHECK(again.is_held());
  again.release();
  CHECK(thrown([&] { again.release(); }).code() == errc::not_held);
  again = client.acquire("a");
  CHECK(again.is_held());
}

static void errors_are_exceptions_or_codes(fencelock::Client &client) {
  auto holder = client.try_acquire("b");
  CHECK(holder && holder->is_held());
  auto error = thrown([&] { (void)client.acquire("b", 0ms); });
  CHECK(error.code() == errc::acquire_timeout && error.code() == std::errc::timed_out);
  CHECK(error.lock() == "b" && error.retryable() && !error.ambiguous());
  CHECK(error.loss() == fencelock::loss::none && strstr(error.what(), "\"b\"") != nullptr);
  std::error_code code;
  CHECK(!client.acquire("b", 0ms, code) && code == errc::acquire_timeout);
  CHECK(!client.try_acquire("b", code) && !code);
  CHECK(!client.acquire("b", fencelock::Options().ttl(5s), 0ms, code));
  CHECK(code == errc::acquire_timeout);
  CHECK(!client.acquire("b", -1ms, code) && code == errc::invalid_argument);
  CHECK(!client.try_acquire("b", fencelock::Options().ttl(1ms), code));
  CHECK(code == errc::invalid_argument);
  CHECK(holder->check(code) && holder->renew(code) && holder->release(code) && !code);
  CHECK(!holder->check(code) && code == errc::not_held);
  CHECK(thrown([&] { (void)client.acquire("b", -1ms); }).code() == std::errc::invalid_argument);
  fencelock::Client::connect("gopher://x", code);
  CHECK(code == errc::invalid_argument && code.message() == "invalid argument");
  CHECK(thrown([] { fencelock::Client().close(); }).code() == errc::invalid_argument);
}

static void a_token_cancels(fencelock::Client &client) {
  fencelock::CancelToken token;
  auto options = std::move(fencelock::Options().max_hold(1h).renew(true).cancel(token));
  token.fire();
  CHECK(thrown([&] { (void)client.acquire("c", options); }).code() ==
        std::errc::operation_canceled);
}

static void a_wait_is_measured(fencelock::Client &client) {
  namespace measurements = fencelock::measurements;
  CHECK(measurements::instruments().front().kind == measurements::kind::counter);
  measurements::measure(true);
  auto first = client.acquire("m", fencelock::Options().max_hold(1s));
  auto second = client.acquire("m", fencelock::Options().group("orders"));
  CHECK(first.waited() == 0us && second.waited() > 0us);
  std::vector<double> waits;
  for (const auto &series : measurements::take())
    if (series.instrument.name == "fencelock.wait.duration" &&
        series.attributes.at("fencelock.group") == "orders")
      waits = series.values;
  measurements::measure(false);
  CHECK(waits.size() == 1);
  CHECK(std::chrono::abs(std::chrono::duration<double>(waits[0]) - second.waited()) < 2us);
}

// Closed at the end of the process, and destroyed after that.
static fencelock::Client for_ever;
static fencelock::Lease held_for_ever;

int main() {
  for_ever = fencelock::Client::connect();
  held_for_ever = for_ever.acquire("e");
  auto client = fencelock::Client::connect();
  a_scope_releases(client);
  errors_are_exceptions_or_codes(client);
  a_token_cancels(client);
  a_wait_is_measured(client);
  fencelock::ClientOptions options;
  options.prefix("p:").connect_timeout(60s).response_timeout(60s).lazy(true);
  auto other = fencelock::Client::connect(getenv("FENCELOCK_URL"), options);
  auto lease = other.acquire("d");
  CHECK(!client.try_acquire("p:d"));
  client.close(10ms);
  CHECK(lease.is_held());
}
