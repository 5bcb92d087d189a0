// Instantiates every template of fencelock.hpp, so that a compiler can check the whole header
// against the oldest standard that it supports. Its inline functions use the templates in `detail`.
#include <fencelock.hpp>

template class fencelock::Attempt<fencelock::Lease>;
template class fencelock::Attempt<fencelock::Leases>;

bool run_job(fencelock::Client &client) {
  return client.every("job", std::chrono::hours(1), [](fencelock::Lease &) {});
}

// These two overloads are deleted.
template <class Client>
concept TakesAList = requires(Client client) { client.acquire({"a", "b"}); } ||
                     requires(Client client) { client.try_acquire({"a", "b"}); };
static_assert(!TakesAList<fencelock::Client>);
