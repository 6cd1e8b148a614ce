// Links between members whose addresses differ from the configuration.
#include <gtest/gtest.h>

#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

/// Takes connections and never says a word.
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

struct LinksTest : SimFixture, testing::Test {
    LinksTest() : SimFixture(41) {}
};

// The higher id dials first, and what it has dialed is in the way of the other's dial until it ends. Where
// nobody answers that took five seconds, again and again: two members that needed each other stayed apart.
TEST_F(LinksTest, AMemberThatMovedIsLinkedThoughItsOldAddressTakesConnections) {
    start_all();
    for (uint32_t i = 1; i <= 3; ++i) cluster.kill(i);
    run_for(milliseconds(10));
    const std::string old_address = cluster.peer_address(2);
    SilentListener listener(kernel, network, old_address);
    cluster.set_peer_address(2, "elsewhere:7001");
    cluster.start(2);
    cluster.start(3);
    run_until([&] { return leader() != 0; }, seconds(4));  // two are a majority
    EXPECT_GT(listener.accepted, 0u);
}

}  // namespace
}  // namespace raftd::sim
