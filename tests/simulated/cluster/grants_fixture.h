// A simulated cluster whose members and gateways authenticate their clients, with a client for each protocol. The
// gateways have the admin permission, so only the grants of a client restrict that client.
#pragma once

#include <google/protobuf/text_format.h>

#include "tests/simulated/cluster/kafka_fixture.h"
#include "tests/support/raw_client.h"

namespace raftd::gateway::kafka {

struct GrantsWorld : KafkaWorld {
    static constexpr uint32_t kNativeHost = 150;
    static constexpr uint64_t kProducerSlots = 512;

    explicit GrantsWorld(uint32_t feature_level) : GrantsWorld(cluster_options(feature_level)) {}
    GrantsWorld() : GrantsWorld(feature_level_max()) {}
    explicit GrantsWorld(const sim::ClusterOptions& options) : KafkaWorld(1, options) {
        for (const int32_t number : {0, 1}) {
            network.certificates[KafkaGateway::kFirstHost + static_cast<uint32_t>(number)] = gateway_identity();
            restart_gateway(number);
            enable_auth(number);
        }
        run_until([&] { return registration(0).coordinator_epoch() + registration(1).coordinator_epoch() != 0; });
        gate = registration(0).coordinator_epoch() != 0 ? 0 : 1;
    }
    void enable_auth(int32_t number) {
        gateways[number]->process->set_principal(gateway_identity());
        gateways[number]->process->set_signing_secret("key");
    }
    Principal identity(const std::string& name, const std::string& permissions) const {
        return {cluster.id(), {}, parse_permissions(permissions).value(), name};
    }
    static pb::Request parse(const std::string& text) {
        pb::Request request;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
        return request;
    }
    /// Creates or replaces the token of `name`. Its secret is also `name`.
    void set_token(const std::string& name, const std::string& permissions) {
        administer(parse(fmt::format("change_tokens {{ put {{ name: '{}' permissions: '{}' hash: '{}' }} }}", name,
                                     permissions, conf::hash_token(name))));
    }

    // The native protocol

    /// Connects `native` to the leader with a certificate for `client`.
    void connect_native(const Principal& client) {
        network.certificates[kNativeHost] = client;
        native.received.clear();
        native.connect_to(sim::Cluster::name_of(leader()));
        run_until([&] { return !native.received.empty(); });
        native_conn_ = native.received.at(0).conn;
    }
    pb::Response response_to(uint32_t stream) {
        run_until([&] { return native.responses.control.contains(stream); });
        return native.responses.control[stream];
    }
    pb::Response call(const std::string& request) { return response_to(native.send_request(parse(request))); }
    proto::AppendResponseItem append(const sim::AppendDraft& draft) {
        const uint32_t stream = native.send_append(draft);
        run_until([&] { return native.responses.appends.contains(stream); });
        return native.responses.appends[stream];
    }
    struct Tailed {
        std::vector<std::string> frames;  // the payloads of the data frames
        proto::TailEnd end{};
    };
    /// Reads the topic `topic`, or else the topics that match `pattern`, or else the entire log.
    Tailed tail(TopicId topic, const std::string& pattern = {}) {
        const uint32_t selection = pattern.empty() ? 0 : proto::kTailPattern;
        const size_t fixed_size = pattern.empty() ? sizeof(proto::TopicTailOpen) : sizeof(proto::PatternTailOpen);
        const proto::TailOpen open{static_cast<uint32_t>(fixed_size + pattern.size()),
                                   proto::kTailLinearizable | (topic != kNoTopic ? proto::kTailTopic : selection),
                                   proto::TailFrom::first,
                                   0,
                                   0,
                                   0,
                                   1u << 30};
        const proto::TopicTailOpen of_topic{{open, 0}, topic};
        const proto::PatternTailOpen of_pattern{{open, 0}, Lsn{}};
        const ByteView request = pattern.empty() ? proto::fixed_bytes(of_topic) : proto::fixed_bytes(of_pattern);
        const std::string bytes = std::string(as_text(request)) + pattern;
        native.received.clear();
        native.send(native_conn_, proto::make_frame(proto::FrameType::tail_open, ++tail_stream_, as_bytes(bytes)));
        const auto has_type = [](const auto& frame, proto::FrameType type) {
            return frame.type == static_cast<uint16_t>(type);
        };
        run_until(
            [&] { return !native.received.empty() && has_type(native.received.back(), proto::FrameType::tail_end); });
        Tailed result;
        for (const sim::RawClient::ReceivedFrame& frame : native.received)
            if (has_type(frame, proto::FrameType::tail_data)) result.frames.emplace_back(as_text(frame.bytes.view()));
        EXPECT_TRUE(proto::read_fixed(native.received.back().bytes.view(), result.end));
        return result;
    }

    // HTTP

    /// Sends `line`, such as "GET /v1/topics", with the certificate of `client` or else with the token `secret`.
    /// Returns the response once it has begun.
    const fakes::FakeResponse& begin_http(const std::string& line, std::optional<Principal> client,
                                          const std::string& secret, const std::string& body = {}) {
        const size_t space = line.find(' ');
        io::HttpRequest request{.method = line.substr(0, space),
                                .target = line.substr(space + 1),
                                .headers = {{"host", "localhost"}, {"content-length", std::to_string(body.size())}},
                                .body_bytes = body.size()};
        request.principal = std::move(client);
        if (!secret.empty()) request.headers.emplace_back("authorization", "Bearer " + secret);
        fakes::FakeHttp& server = gateways[gate]->http();
        const fakes::FakeResponse& response = server.responses.at(server.send_request(std::move(request), body));
        gateways[gate]->wake();
        run_until([&] { return response.begun; });
        return response;
    }
    const fakes::FakeResponse& finish(const fakes::FakeResponse& response) {
        run_until([&] { return response.is_finished(); });
        return response;
    }
    const fakes::FakeResponse& http(const Principal& client, const std::string& line, const std::string& body = {}) {
        return finish(begin_http(line, client, {}, body));
    }

    int32_t gate = 0;  // the gateway that gets the requests; initially the coordinator
    sim::RawClient native{kernel, network, kNativeHost};

private:
    static sim::ClusterOptions cluster_options(uint32_t feature_level) {
        sim::ClusterOptions options;
        options.feature_level = feature_level;
        options.state.producers_max = kProducerSlots;
        return options;
    }
    Principal gateway_identity() const { return {cluster.id(), {}, Permissions::all(), "gate", true}; }

    io::ConnId native_conn_{};
    uint32_t tail_stream_ = 1u << 31;
};

}  // namespace raftd::gateway::kafka
