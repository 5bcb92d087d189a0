// The C++ layer: moves, scopes, exceptions and codes.
#include "check.h"
#include <fencelock.hpp>
#include <filesystem>
#include <stdexcept>
#include <type_traits>

using namespace std::chrono_literals;

constexpr std::chrono::milliseconds HANG_LIMIT{+HANG_LIMIT_MS};
using fencelock::errc;

static_assert(!std::is_copy_constructible_v<fencelock::Lease>);
static_assert(!std::is_copy_constructible_v<fencelock::Client>);
static_assert(std::is_nothrow_move_constructible_v<fencelock::Lease>);
static_assert(std::is_nothrow_move_assignable_v<fencelock::Client>);
static_assert(std::is_nothrow_move_assignable_v<fencelock::Leases>);

// The result of a try is a condition only once it has a name, which keeps the lease.
using Tried = decltype(std::declval<fencelock::Client>().try_acquire("a"));
using TriedAll = decltype(std::declval<fencelock::Client>().try_acquire_all({"a", "b"}));
static_assert(!std::is_constructible_v<bool, Tried> && std::is_constructible_v<bool, Tried &>);
static_assert(!std::is_constructible_v<bool, TriedAll>);
static_assert(std::is_convertible_v<Tried, std::optional<fencelock::Lease>>);

// Without the refusal, a list as a name would compile.
template <class Client>
concept TakesAList = requires(Client client) { client.acquire({"a", "b"}); };
static_assert(!TakesAList<fencelock::Client>);
static_assert(std::input_iterator<fencelock::LeaderWatch::iterator>);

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
    auto lease = client.acquire("a", fencelock::Options().ttl(5min).label("me"), HANG_LIMIT);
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

static void several_locks_are_one_set(fencelock::Client &client) {
  const std::vector<std::string> names = {"s1", "s2", "s3"};
  auto options = std::move(fencelock::Options().ttl(5min));
  std::error_code code;
  {
    auto leases = client.acquire_all(names, options, HANG_LIMIT);
    CHECK(leases && leases.size() == 3 && leases.remaining() > 1min);
    for (const fencelock::Lease &lease : leases)
      CHECK(lease.fence() > 0 && lease.remaining() > 1min);
    CHECK(!client.try_acquire_all({"s0", "s2"}, code) && !code);
    CHECK(!client.acquire_all({"s0", "s2"}, 0ms, code) && code == errc::acquire_timeout);
    leases[0].release();
    CHECK(leases.check(code));
    // The options still stand for one lock, and an assignment releases the old set.
    leases = client.acquire_all({"s1"}, options, HANG_LIMIT);
    CHECK(leases.size() == 1 && client.acquire("s3", HANG_LIMIT));
  }
  auto leases = client.acquire_all(names, options, HANG_LIMIT);
  int32_t was_held = 0;
  OK(fencelock_force_release(client.handle(), "s2", 2, &was_held, &error));
  CHECK(!leases[1].renew(code));
  CHECK(!leases && leases[0] && leases.lost_reason() != fencelock::loss::none);
  CHECK(thrown([&] { leases.check(); }).lock() == "s2");
  CHECK(thrown([&] { leases.leave(); }).lock() == "s2");
  client.acquire_all(names, HANG_LIMIT).release();
  CHECK(thrown([&] { (void)client.acquire_all({}); }).code() == errc::invalid_argument);
  CHECK(!client.try_acquire_all({"s1", "s1"}, code) && code == errc::invalid_argument);
  CHECK(!fencelock::Leases().release(code) && code == errc::invalid_argument);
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

static void a_timeout_names_the_holder(fencelock::Client &client) {
  const std::string label("%s\0\n", 4);
  auto lease = client.acquire("named", fencelock::Options().ttl(5min).label(label), HANG_LIMIT);
  const auto deadline = std::chrono::steady_clock::now() + HANG_LIMIT;
  std::optional<fencelock::LockHolder> holder;
  while (!holder && std::chrono::steady_clock::now() < deadline)
    holder = thrown([&] { (void)client.acquire("named", 0ms); }).holder();
  CHECK(holder && holder->label == label && holder->fence == lease.fence());
  CHECK(!thrown([&] { (void)client.acquire("", 0ms); }).holder());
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

static void a_detached_lease_outlives_its_scope(fencelock::Client &client) {
  std::string text;
  {
    auto lease = client.acquire("f");
    CHECK(thrown([&] { (void)lease.detach(0ms); }).code() == errc::invalid_argument && lease);
    text = lease.detach(10min);
    lease.leave();
  }
  CHECK(!client.try_acquire("f") && fencelock::detached_name(text) == "f");
  auto adopted = client.adopt(text, fencelock::Options().ttl(10min));
  CHECK(adopted.remaining() > 1min);
  CHECK(thrown([&] { (void)client.adopt(text); }).loss() == fencelock::loss::refused);
}

static void a_periodic_job_runs_until_it_succeeds(fencelock::Client &client) {
  int runs = 0;
  const auto job = [&](fencelock::Lease &lease) {
    CHECK(lease.is_held());
    if (++runs == 1)
      throw fencelock::error(FENCELOCK_CANCELLED, "the job has failed");
  };
  CHECK(thrown([&] { client.every("p", 1h, job); }).code() == errc::cancelled);
  CHECK(client.every("p", fencelock::Options().every(1h).label("L"), job));
  CHECK(!client.every("p", 1h, job) && runs == 2);
}

static void a_watch_is_a_range(fencelock::Client &client) {
  fencelock::Lease lead;
  std::string seen;
  auto watch = client.watch("g");
  for (const auto &leader : watch) {
    seen += leader ? leader->label : "-";
    if (seen.size() == 3)
      break;
    CHECK(!leader || leader->fence == lead.fence());
    lead = leader ? fencelock::Lease() : client.acquire("g", fencelock::Options().label("L"));
  }
  CHECK(seen == "-L-");
  fencelock::CancelToken token;
  token.fire();
  CHECK(thrown([&] { client.watch("g", token).next(); }).code() == errc::cancelled);
}

static void writes_are_fenced(fencelock::Client &client) {
  using namespace std::string_view_literals;
  auto lease = client.acquire("h");
  const auto call = fencelock::Fenced(lease).script_call({{"SET", "k", "a\0b"sv}});
  CHECK(call.by_hash().front() == "EVALSHA" && call.by_source().back() == "a\0b"sv);
  auto by_fence = fencelock::Fenced("h", lease.fence());
  CHECK(by_fence.script_call({{"SET", "k", "a\0b"sv}}).by_hash() == call.by_hash());
  CHECK(by_fence.mark("m").script_call({{"GET", "k"}}).by_hash().at(3) == "m");
  CHECK(thrown([&] { by_fence.check_status(0); }).lock() == "h");

  const auto folder = std::filesystem::temp_directory_path() / std::to_string(lease.fence());
  CHECK(std::filesystem::create_directory(folder));
  const std::string path = (folder / "report").string();
  fencelock::FencedFile file(path, lease);
  CHECK(!file.read());
  file.replace("a\0b"sv);
  CHECK(fencelock::FencedFile(path, lease.fence() + 1).read() == "a\0b"sv);
  CHECK(thrown([&] { file.replace("late"); }).code() == errc::lost);
  std::filesystem::remove_all(folder);
}

static void credentials_come_from_a_function() {
  using Credentials = fencelock::ClientOptions::Credentials;
  fencelock::ClientOptions options;
  options.connect_timeout(HANG_LIMIT).credentials([] { return Credentials{"stranger", "secret"}; });
  CHECK(thrown([&] { fencelock::Client::connect(options); }).code() == errc::denied);
  options.credentials([]() -> Credentials { throw std::runtime_error("no vault"); });
  CHECK(strstr(thrown([&] { fencelock::Client::connect(options); }).what(), "no vault"));
}

static void a_wrong_recovery_pause_is_named() {
  fencelock::ClientOptions options;
  CHECK(strstr(thrown([&] { options.recovery_pause(-1s); }).what(), "recovery_pause"));
  options.danger_accept_unsafe_server(true).recovery_pause(5ms);
  CHECK(strstr(thrown([&] { fencelock::Client::connect(options); }).what(), "recovery_pause"));
}

// Closed at the end of the process, and destroyed after that.
static fencelock::Client for_ever;
static fencelock::Lease held_for_ever;

int main() {
  for_ever = fencelock::Client::connect();
  held_for_ever = for_ever.acquire("e");
  auto client = fencelock::Client::connect();
  a_scope_releases(client);
  several_locks_are_one_set(client);
  errors_are_exceptions_or_codes(client);
  a_timeout_names_the_holder(client);
  a_token_cancels(client);
  a_wait_is_measured(client);
  a_detached_lease_outlives_its_scope(client);
  a_periodic_job_runs_until_it_succeeds(client);
  a_watch_is_a_range(client);
  writes_are_fenced(client);
  credentials_come_from_a_function();
  a_wrong_recovery_pause_is_named();
  fencelock::ClientOptions options;
  options.prefix("p:").connect_timeout(HANG_LIMIT).response_timeout(HANG_LIMIT).lazy(true);
  auto other = fencelock::Client::connect(getenv("FENCELOCK_URL"), options);
  auto lease = other.acquire("d");
  CHECK(!client.try_acquire("p:d"));
  client.close(10ms);
  CHECK(lease.is_held());
}
