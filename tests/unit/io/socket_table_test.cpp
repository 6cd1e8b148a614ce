// Tests the parser of the kernel's list of sockets, and the searches in it. A wrong column or a wrong match would let a
// stranger pass as an admitted user wherever sock_diag is unavailable.
#include "io/asio/socket_table.h"

#include <gtest/gtest.h>
#include <netinet/tcp.h>

#include <iomanip>
#include <sstream>

#include "base/random.h"

namespace raftd::io::asio {
namespace {

TcpEnd tcp_end(const std::string& text) {
    Address address;
    EXPECT_TRUE(parse_address(text, address));
    return tcp_end_of(numeric_addresses(address).at(0));
}

/// Returns the line that the kernel prints for `entry`, which has only the last word of each host if `is_ipv4`.
std::string format_table_entry(const TcpSocket& entry, bool is_ipv4) {
    std::ostringstream line;
    line << "  12:" << std::hex << std::uppercase << std::setfill('0');
    for (const TcpEnd& end : {entry.ends.local, entry.ends.remote}) {
        line << ' ';
        for (size_t word = is_ipv4 ? 3 : 0; word < end.host.size(); ++word) line << std::setw(8) << end.host.at(word);
        line << ':' << std::setw(4) << end.port;
    }
    line << ' ' << std::setw(2) << int{entry.state} << " 00000001:00000002 03:00000004 00000005 " << std::dec
         << std::setfill(' ') << std::setw(5) << entry.user << "        6 " << (entry.has_process ? 5000000000 : 0)
         << " 1 0000000000000000 100 0 0 10 0\n";
    return line.str();
}

TcpSocket make_random_socket(Random& random, bool is_ipv4) {
    TcpSocket entry{.ends = {tcp_end("0.0.0.0:0"), tcp_end("0.0.0.0:0")},
                    .state = static_cast<uint8_t>(random.between(1, 12)),
                    .has_process = random.chance(0.5),
                    .user = static_cast<uid_t>(random.next() >> random.between(32, 63))};
    for (TcpEnd* end : {&entry.ends.local, &entry.ends.remote}) {
        end->port = static_cast<uint16_t>(random.next());
        for (size_t word = is_ipv4 ? 3 : 0; word < end->host.size(); ++word)
            end->host.at(word) = static_cast<uint32_t>(random.next());
    }
    return entry;
}

TEST(SocketTable, ParsesEveryEntryAndNoPartOfOne) {
    Random random(1);
    for (int round = 0; round < 200; ++round) {
        const bool is_ipv4 = random.chance(0.5);
        const TcpSocket entry = make_random_socket(random, is_ipv4);
        const std::string line = format_table_entry(entry, is_ipv4), part = line.substr(0, random.below(line.size()));

        std::string text = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid\n";
        const std::vector<TcpSocket> parsed = parse_socket_table(text.append(line).append(part));
        ASSERT_EQ(parsed.size(), 1U) << text;
        EXPECT_EQ(format_table_entry(parsed.front(), false), format_table_entry(entry, false));
    }
}

TEST(SocketTable, FindsTheListenerThatTheKernelChooses) {
    std::vector<TcpSocket> sockets{{{tcp_end("127.0.0.1:7"), tcp_end("127.0.0.1:9")}, TCP_ESTABLISHED, true, 9}};
    const auto owner = [&](const char* address) {
        return find_listening(sockets, tcp_end(address)).value_or(TcpSocket()).user;
    };
    const auto add_listener = [&](const char* address, uid_t user) {
        sockets.push_back({{tcp_end(address), {}}, TCP_LISTEN, true, user});
    };

    add_listener("127.0.0.2:7", 1);
    add_listener("127.0.0.1:8", 1);
    EXPECT_EQ(owner("127.0.0.1:7"), 0U);
    add_listener("[::]:7", 2);
    EXPECT_EQ(owner("127.0.0.1:7"), 2U);
    add_listener("0.0.0.0:7", 3);
    EXPECT_EQ(owner("127.0.0.1:7"), 3U);
    add_listener("127.0.0.1:7", 4);
    EXPECT_EQ(owner("127.0.0.1:7"), 4U);
    EXPECT_EQ(owner("[::ffff:127.0.0.1]:7"), 4U);
    EXPECT_EQ(owner("[::1]:7"), 2U);
}

TEST(SocketTable, OnlyAConnectedSocketStandsForAConnection) {
    const TcpEnds ends{tcp_end("127.0.0.1:50000"), tcp_end("127.0.0.1:7")};
    std::vector<TcpSocket> sockets{{ends, TCP_SYN_SENT, true, 1},
                                   {ends, TCP_CLOSE, true, 1},
                                   {{ends.remote, ends.local}, TCP_ESTABLISHED, true, 1}};
    EXPECT_FALSE(find_connected(sockets, ends));

    sockets.push_back({ends, TCP_TIME_WAIT, false, 0});
    sockets.push_back({ends, TCP_ESTABLISHED, true, 2});
    sockets.push_back({ends, TCP_TIME_WAIT, false, 0});
    EXPECT_EQ(find_connected(sockets, ends).value_or(TcpSocket()).user, 2U);
}

}  // namespace
}  // namespace raftd::io::asio
