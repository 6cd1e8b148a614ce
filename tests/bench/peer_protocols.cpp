#include "tests/bench/peer_protocols.h"

#include <fmt/format.h>

#include <charconv>
#include <deque>
#include <iterator>
#include <unordered_map>

namespace raftd::bench {
namespace {

std::string to_big_endian(uint64_t value, size_t size) {
    std::string bytes(size, '\0');
    for (; size > 0; value >>= 8) bytes[--size] = static_cast<char>(value);
    return bytes;
}

uint32_t from_big_endian(std::string_view bytes) {
    uint32_t value = 0;
    for (char byte : bytes) value = value << 8 | static_cast<uint8_t>(byte);
    return value;
}

/// Calls KV.Put over gRPC (HTTP/2, RFC 9113) with a new key for each record. A record must fit in one 16 KiB frame.
class EtcdProtocol : public PeerProtocol {
public:
    EtcdProtocol(uint64_t id, std::string& out) : id_(id) {
        out += "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        add_frame(kSettings, 0, 0, "", out);
        add_frame(kWindowUpdate, 0, 0, to_big_endian(1u << 30, 4), out);  // enough for all responses of a run
    }

    bool can_send(size_t record_bytes) const override { return window_ >= record_bytes + kOverheadMax; }

    void encode(uint64_t number, std::string_view record, std::string& out) override {
        // HPACK (RFC 7541): the first request adds four headers to the dynamic table, and later requests refer to them.
        constexpr std::string_view kFirstHeaders =
            "\x83\x86\x44\x14/etcdserverpb.KV/Put\x41\x09localhost\x5f\x10"
            "application/grpc\x40\x02te\x08trailers";
        add_frame(kHeaders, kEndHeaders, next_stream_, next_stream_ == 1 ? kFirstHeaders : "\x83\x86\xc1\xc0\xbf\xbe",
                  out);
        // A PutRequest has the key in field 1 and the value in field 2. Ascending keys suit etcd's B+ tree best.
        std::string put = "\x0a\x0c" + to_big_endian(id_, 4) + to_big_endian(number, 8) + "\x12";
        size_t size = record.size();
        for (; size >= 0x80; size >>= 7) put += static_cast<char>(size | 0x80);
        put += static_cast<char>(size);
        put += record;
        const std::string message = to_big_endian(put.size(), 5) + put;  // the first byte means "not compressed"
        add_frame(kData, kEndStream, next_stream_, message, out);
        window_ -= message.size();
        calls_[next_stream_] = {number, false};
        next_stream_ += 2;
    }

    size_t decode(std::string_view in, std::vector<Response>& responses, std::string& out) override {
        if (in.size() < kHeaderBytes) return 0;
        const size_t size = from_big_endian(in.substr(0, 3));
        if (in.size() < kHeaderBytes + size) return 0;
        const char type = in[3], flags = in[4];
        const uint32_t stream = from_big_endian(in.substr(5, 4));
        const std::string_view payload = in.substr(kHeaderBytes, size);
        if (type == kSettings && !(flags & kAck)) add_frame(kSettings, kAck, 0, "", out);
        if (type == kPing && !(flags & kAck)) add_frame(kPing, kAck, 0, payload, out);
        if (type == kWindowUpdate && stream == 0) window_ += from_big_endian(payload);
        if (auto call = calls_.find(stream); call != calls_.end()) {
            // Only a successful call has a response message, so the status in the trailers need not be decoded.
            if (type == kData) call->second.has_message = true;
            if (type == kReset || (type == kHeaders && (flags & kEndStream))) {
                responses.push_back({call->second.number, call->second.has_message ? "" : "etcd rejected a put"});
                calls_.erase(call);
            }
        }
        return kHeaderBytes + size;
    }

private:
    static constexpr char kData = 0, kHeaders = 1, kReset = 3, kSettings = 4, kPing = 6, kWindowUpdate = 8;
    static constexpr char kAck = 1, kEndStream = 1, kEndHeaders = 4;
    static constexpr size_t kHeaderBytes = 9, kOverheadMax = 32;
    struct Call {
        uint64_t number;
        bool has_message;
    };

    static void add_frame(char type, char flags, uint32_t stream, std::string_view payload, std::string& out) {
        out += to_big_endian(payload.size(), 3) + type + flags + to_big_endian(stream, 4);
        out += payload;
    }

    const uint64_t id_;
    uint32_t next_stream_ = 1;
    size_t window_ = 65535;  // the connection's flow control window
    std::unordered_map<uint32_t, Call> calls_;
};

/// Publishes to the JetStream subject `log`. The reply subject of each message ends with the number of the append.
class NatsProtocol : public PeerProtocol {
public:
    NatsProtocol(uint64_t id, std::string& out) : inbox_(fmt::format("r{}.", id)) {
        out += "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nSUB " + inbox_ + "* 1\r\n";
    }

    void encode(uint64_t number, std::string_view record, std::string& out) override {
        fmt::format_to(std::back_inserter(out), "PUB log {}{} {}\r\n", inbox_, number, record.size());
        out.append(record).append("\r\n");
    }

    size_t decode(std::string_view in, std::vector<Response>& responses, std::string& out) override {
        const size_t line_end = in.find("\r\n");
        if (line_end == in.npos) return 0;
        if (in.starts_with("PING")) out += "PONG\r\n";
        if (in.starts_with("-ERR")) responses.push_back({0, "NATS reported a protocol error"});
        if (!in.starts_with("MSG ")) return line_end + 2;
        // The line is `MSG SUBJECT SUBSCRIPTION SIZE`, and one line of JSON follows.
        const size_t end = in.find("\r\n", line_end + 2);
        if (end == in.npos) return 0;
        const std::string_view json = in.substr(line_end, end - line_end);
        Response& response = responses.emplace_back();
        std::from_chars(in.data() + 4 + inbox_.size(), in.data() + line_end, response.number);
        if (json.find("\"error\"") != json.npos || json.find("\"seq\"") == json.npos)
            response.error = "NATS rejected a message";
        return end + 2;
    }

private:
    const std::string inbox_;
};

/// Posts each record to raftd's HTTP gateway. Responses arrive in the order of the requests.
class HttpProtocol : public PeerProtocol {
public:
    void encode(uint64_t number, std::string_view record, std::string& out) override {
        fmt::format_to(std::back_inserter(out),
                       "POST /v1/records HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{}", record.size(),
                       record);
        numbers_.push_back(number);
    }

    size_t decode(std::string_view in, std::vector<Response>& responses, std::string&) override {
        const size_t end = in.find("}\n");  // The body is one line of JSON.
        if (end == in.npos || numbers_.empty()) return 0;
        responses.push_back({numbers_.front(), in.starts_with("HTTP/1.1 200") ? "" : "the gateway rejected a record"});
        numbers_.pop_front();
        return end + 2;
    }

private:
    std::deque<uint64_t> numbers_;
};

}  // namespace

std::unique_ptr<PeerProtocol> make_peer_protocol(std::string_view name, uint64_t id, std::string& out) {
    if (name == "etcd") return std::make_unique<EtcdProtocol>(id, out);
    if (name == "nats") return std::make_unique<NatsProtocol>(id, out);
    if (name == "http") return std::make_unique<HttpProtocol>();
    return nullptr;
}

}  // namespace raftd::bench
