// Links between members whose addresses differ from the configuration.
#include <gtest/gtest.h>

#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

/// Accepts connections but never sends data.
class SilentListener : public io::Handler {
public:
    SilentListener(Kernel& kernel, SimNetwork& network, const std::string& address)
        : machine_(kernel, storage_, disk_, clock_, network, 160, 5) {
        machine_.set_handler(this);
        EXPECT_EQ(machine_.io().network.listen(io::ConnClass::peer_control, address), 0);
    }
    void handle(io::Event& event) override { accepted += std::get_if<io::Opened>(&event.payload) != nullptr; }
    void end_turn(Instant) override {}

    uint32_t accepted = 0;

private:
    SimStorage storage_;
    DiskModel disk_;
    ClockModel clock_;
    Machine machine_;
};

struct PeerAddressTest : SimFixture, testing::Test {
    PeerAddressTest() : SimFixture(41) {}
};

// The member with the higher ID connects first, and its pending connection blocks the peer's connection.
// Regression test: with a silent listener, every attempt took five seconds and the two members never
// connected.
TEST_F(PeerAddressTest, MovedMemberConnectsDespiteListenerAtOldAddress) {
    start_all();
    for (uint32_t i = 1; i <= 3; ++i) cluster.kill(i);
    run_for(milliseconds(10));
    const std::string old_address = cluster.peer_address(2);
    SilentListener listener(kernel, network, old_address);
    cluster.set_peer_address(2, "elsewhere:7001");
    cluster.start(2);
    cluster.start(3);
    run_until([&] { return leader() != 0; }, seconds(4));  // two members are a majority
    EXPECT_GT(listener.accepted, 0u);
}

}  // namespace
}  // namespace raftd::sim
