// Leads an election, and finds the leader as any other process would.
#include <fencelock.hpp>
#include <iostream>

int main() {
  auto client = fencelock::Client::connect();
  auto lead = client.acquire("router", fencelock::Options().label("host-7").outlast_outage(true));
  for (const auto &leader : client.watch("router")) { // the present state, then each change
    std::cout << (leader ? leader->label : "nobody") << " leads\n";
    if (leader)
      break;
  }
}
