#include "tests/bench/load.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <cstring>
#include <deque>
#include <memory>
#include <numeric>
#include <optional>

#include "base/checksum.h"
#include "base/entry.h"
#include "base/random.h"
#include "client/admin.h"
#include "proto/client.h"
#include "proto/control.pb.h"
#include "proto/frame.h"
#include "tests/bench/peer_protocols.h"

namespace raftd::bench {
namespace {

using namespace raftd::proto;
constexpr uint32_t kMagic = 0x52414654;
constexpr size_t kRandomBytes = 16u << 20;

int64_t now_ns() {
    return std::chrono::duration_cast<std::chrono::nanoseconds>(std::chrono::steady_clock::now().time_since_epoch())
        .count();
}

double cpu_seconds() {
    rusage used{};
    ::getrusage(RUSAGE_SELF, &used);
    auto seconds = [](const timeval& time) {
        return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_usec) * 1e-6;
    };
    return seconds(used.ru_utime) + seconds(used.ru_stime);
}

/// A nonblocking connection with send and receive buffers.
struct Connection {
    ~Connection() {
        if (socket >= 0) ::close(socket);
    }
    bool open(const std::string& address, std::string& error) {
        socket = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        sockaddr_in to{};
        to.sin_family = AF_INET;
        size_t colon = address.rfind(':');
        ::inet_pton(AF_INET, address.substr(0, colon).c_str(), &to.sin_addr);
        to.sin_port = htons(static_cast<uint16_t>(std::atoi(address.c_str() + colon + 1)));
        if (::connect(socket, reinterpret_cast<const sockaddr*>(&to), sizeof to) != 0) {
            error = "cannot connect to " + address + ": " + std::strerror(errno);
            return false;
        }
        int on = 1;
        ::setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        ::fcntl(socket, F_SETFL, O_NONBLOCK);
        return true;
    }
    void put(const Slice& frame) { out.append(as_text(frame.view())); }
    bool flush() {
        while (sent < out.size()) {
            ssize_t written = ::send(socket, out.data() + sent, out.size() - sent, MSG_NOSIGNAL);
            if (written < 0) return errno == EAGAIN;
            sent += static_cast<size_t>(written);
        }
        out.clear();
        sent = 0;
        return true;
    }
    /// Receives the available bytes. Returns false if the peer has disconnected.
    bool fill() {
        if (begin > 0) {
            in.erase(0, begin);
            begin = 0;
        }
        static std::array<char, 256u << 10> buffer;  // resizing `in` instead would zero this much for every receive
        ssize_t received = ::recv(socket, buffer.data(), buffer.size(), 0);
        in.append(buffer.data(), static_cast<size_t>(std::max<ssize_t>(received, 0)));
        return received > 0 || (received < 0 && (errno == EAGAIN || errno == EINTR));
    }
    /// Extracts the next frame. Returns false if no complete frame is buffered.
    bool next(FrameHeader& header, ByteView& payload) {
        if (in.size() - begin < sizeof header) return false;
        std::memcpy(&header, in.data() + begin, sizeof header);
        if (in.size() - begin < header.length) return false;
        payload = as_bytes(std::string_view(in).substr(begin + sizeof header, header.length - sizeof header));
        begin += header.length;
        return true;
    }
    bool wait(FrameHeader& header, ByteView& payload) {
        for (;;) {
            if (next(header, payload)) return true;
            pollfd poll_fds{socket, static_cast<short>(out.empty() ? POLLIN : POLLIN | POLLOUT), 0};
            if (::poll(&poll_fds, 1, 10000) <= 0 || !flush() || !fill()) return false;
        }
    }
    bool handshake(std::string& error) {
        pb::Hello hello;
        hello.set_magic(kMagic);
        hello.set_version_min(proto::kProtocolVersion);
        hello.set_version_max(proto::kProtocolVersion);
        put(make_message_frame(FrameType::hello, 0, as_bytes(hello.SerializeAsString())));
        FrameHeader header{};
        ByteView payload;
        if (!flush() || !wait(header, payload) || header.type != static_cast<uint16_t>(FrameType::hello_accept)) {
            error = "handshake failed";
            return false;
        }
        return true;
    }

    int socket = -1;
    std::string in, out;
    size_t begin = 0, sent = 0;
    uint32_t in_flight = 0;
    bool first = true;
    std::unique_ptr<PeerProtocol> peer;  // null for raftd and the baseline
};

/// Returns the topic names of `options` in a random order, in groups that fit in one request.
std::vector<std::vector<std::string>> make_topic_names(const LoadOptions& options) {
    std::vector<uint32_t> numbers(options.topics);
    std::iota(numbers.begin(), numbers.end(), 0);
    Random random(options.seed);
    std::vector<std::vector<std::string>> groups;
    for (size_t i = 0; i < numbers.size(); ++i) {
        std::swap(numbers[i], numbers[i + random.below(numbers.size() - i)]);
        if (i % kTopicsPerCommandMax == 0) groups.emplace_back();
        groups.back().push_back(options.topic_prefix + std::to_string(numbers[i]));
    }
    return groups;
}

class LoadGenerator {
public:
    explicit LoadGenerator(const LoadOptions& options) : options_(options), random_(options.seed) {
        // A slot is reused only long after its response has arrived.
        size_t slots = 1;
        while (slots < options.in_flight * 2 + 1024) slots *= 2;
        pending_.resize(slots);
        body_.resize(body_bytes_for(1, options.record_bytes));
        record_.resize(options.record_bytes);
        random_bytes_.resize(kRandomBytes + options.record_bytes);
        for (std::byte& byte : random_bytes_) byte = static_cast<std::byte>(random_.next());
    }

    LoadResult run() {
        const bool is_client = options_.protocol == "client" || options_.protocol == "unbatched";
        const bool can_be_atomic = is_client && options_.topics >= 2 && !options_.is_conditional;
        if (options_.is_atomic && !can_be_atomic)
            return {.error = "--atomic needs the C++ client, at least two topics and no condition"};
        if (!(is_client ? open_client() : open_connections())) return result_;
        start_ = now_ns();
        if (options_.kill > 0 && ::kill(options_.kill, SIGKILL) != 0) result_.error = "cannot kill the process";
        count_from_ = start_ + static_cast<int64_t>(options_.warm_up * 1e9);
        stop_ = count_from_ + static_cast<int64_t>(options_.seconds * 1e9);
        double cpu_before = cpu_seconds();
        run_until_done();
        result_.elapsed = static_cast<double>(now_ns() - start_) * 1e-9;
        result_.cpu_seconds = cpu_seconds() - cpu_before;
        summarize();
        return result_;
    }

private:
    struct Pending {
        int64_t scheduled_ns = 0;
        uint64_t checksum = 0;
        Position position{};  // 0 unless the append has exactly one topic
    };

    bool open_client() {
        ClientOptions settings{.endpoints = {options_.address}, .automatic_batching = options_.protocol == "client"};
        settings.window_batches = std::max(settings.window_batches, options_.in_flight);
        if (auto opened = Client::open(settings)) client_.emplace(std::move(*opened));
        if (!client_ || !client_->open_producer()) result_.error = "cannot connect to " + options_.address;
        return result_.error.empty() && create_topics();
    }

    bool create_topics() {
        for (const std::vector<std::string>& names : make_topic_names(options_)) {
            const auto created = client_->create_topics(names);
            if (!created) {
                result_.error = created.error().message;
                return false;
            }
            topics_.insert(topics_.end(), created->begin(), created->end());
        }
        return true;
    }

    bool open_connections() {
        for (uint32_t i = 0; i < options_.connections; ++i) {
            Connection& connection = *connections_.emplace_back(std::make_unique<Connection>());
            if (!connection.open(options_.address, result_.error)) return false;
            if (options_.protocol == "wire") {
                if (options_.hello && !connection.handshake(result_.error)) return false;
                continue;
            }
            connection.peer = make_peer_protocol(options_.protocol, options_.seed << 8 | i, connection.out);
            if (!connection.peer) result_.error = "unknown protocol " + options_.protocol;
        }
        poll_fds_.resize(connections_.size());
        return result_.error.empty();
    }

    void run_until_done() {
        int64_t last_progress = start_;
        while (result_.error.empty() && result_.failover_ms == 0) {
            const int64_t now = now_ns();
            if (in_flight_ == 0) last_progress = now;
            if (now < stop_) send_due(now);
            if (now >= stop_ && in_flight_ == 0) break;
            if (now - last_progress > 30'000'000'000) result_.error = "no acknowledgment for 30 s";
            int64_t wait_ns = 100'000'000;
            if (options_.rate > 0 && now < stop_)
                wait_ns = std::clamp<int64_t>(scheduled_time(sent_) - now_ns(), 0, wait_ns);
            const uint64_t acknowledged_before = result_.acknowledged;
            if (client_)
                poll_client(wait_ns);
            else
                poll_connections(wait_ns);
            if (result_.acknowledged != acknowledged_before) last_progress = now;
        }
        if (options_.kill > 0 && result_.failover_ms == 0 && result_.error.empty()) result_.error = "no failover";
    }

    void poll_client(int64_t wait_ns) {
        const timespec wait{0, wait_ns};
        if (in_flight_ == 0) ::nanosleep(&wait, nullptr);  // Client::poll() would not block
        const auto outcomes = client::Admin(*client_).poll_receipts(Duration{wait_ns});
        const int64_t now = now_ns();
        for (const client::AppendReceipt& outcome : outcomes) {
            const uint64_t number = sent_ - in_flight_;  // outcomes arrive in order
            if (outcome.outcome != Outcome::committed)
                on_refused(outcome.error->message);
            else if (outcome.first_position != pending_[number & (pending_.size() - 1)].position)
                on_refused("an append was committed at an unexpected position");
            else
                on_acknowledged(number, now);
        }
    }

    void poll_connections(int64_t wait_ns) {
        for (size_t i = 0; i < connections_.size(); ++i) {
            if (!connections_[i]->flush()) result_.error = "connection lost";
            poll_fds_[i] = {connections_[i]->socket,
                            static_cast<short>(connections_[i]->out.empty() ? POLLIN : POLLIN | POLLOUT), 0};
        }
        const timespec wait{0, wait_ns};
        ::ppoll(poll_fds_.data(), poll_fds_.size(), &wait, nullptr);
        for (size_t i = 0; i < connections_.size(); ++i) {
            if ((poll_fds_[i].revents & (POLLIN | POLLHUP | POLLERR)) == 0) continue;
            if (!connections_[i]->fill()) result_.error = "connection lost";
            if (connections_[i]->peer)
                read_peer_responses(*connections_[i]);
            else
                read_responses(*connections_[i]);
        }
    }

    int64_t scheduled_time(uint64_t number) const {
        return start_ + static_cast<int64_t>(static_cast<double>(number) / options_.rate * 1e9);
    }

    void send_due(int64_t now) {
        while (in_flight_ < options_.in_flight) {
            int64_t scheduled = options_.rate > 0 ? scheduled_time(sent_) : now;
            if (scheduled > now || scheduled >= stop_ || !send_one(scheduled)) return;
            if (sent_ == options_.count) stop_ = scheduled;
        }
    }

    /// Queues the next record. Returns false if flow control does not allow it yet.
    bool send_one(int64_t scheduled) {
        uint64_t stamp = sent_ ^ (options_.seed << 40);  // makes every record unique
        std::memcpy(record_.data(), random_bytes_.data() + random_.next() % kRandomBytes, record_.size());
        std::memcpy(record_.data(), &stamp, std::min(sizeof stamp, record_.size()));
        const ByteView record(record_);
        Position position{};

        if (options_.is_atomic) {
            batch_.clear();
            for (const uint64_t number : {sent_, sent_ + 1})
                batch_.add_to(topics_[number % topics_.size()].name, record);
            if (!client_->submit(batch_)) return false;
        } else if (client_) {
            TopicInfo* topic = topics_.empty() ? nullptr : &topics_[sent_ % topics_.size()];
            if (topic != nullptr) append_options_.topic = topic->name;
            if (topic != nullptr && options_.is_conditional) append_options_.expected = topic->next_position;
            fill_batch(record, stamp);
            if (!client_->submit(batch_, append_options_)) return false;
            if (topic != nullptr) position = std::exchange(topic->next_position, topic->next_position + 1);
        } else if (Connection& connection = *connections_[sent_ % connections_.size()]; connection.peer) {
            if (!connection.peer->can_send(record.size())) return false;
            connection.peer->encode(sent_, as_text(record), connection.out);
        } else {
            encode_append(connection, record);
        }

        const uint64_t copies = options_.is_atomic ? 2 : 1;
        pending_[sent_++ & (pending_.size() - 1)] = {scheduled, copies * checksum(record), position};
        ++in_flight_;
        return true;
    }

    /// Puts `record` into batch_, and derives any key and ID from the unique `stamp`.
    void fill_batch(ByteView record, uint64_t stamp) {
        batch_.clear();
        if (options_.has_ids) append_options_.id = std::to_string(stamp);
        if (options_.has_key_conditions) {
            const std::string key = std::to_string(stamp);
            batch_.add(Record{.data = as_text(record), .key = key});
            append_options_.expected_keys = {{append_options_.topic, key, Lsn{}}};
        } else {
            batch_.add(record);
        }
    }

    void encode_append(Connection& connection, ByteView record) {
        encode_body({&record, 1}, body_);
        AppendRequest append{};
        append.size = sizeof append;
        append.flags = connection.first ? kAppendResume : 0;
        append.draft = make_batch_header(1, body_);
        connection.first = false;
        auto stream = static_cast<uint32_t>(sent_);
        FrameHeader header = make_header(FrameType::append, stream, fixed_bytes(append), sizeof append + body_.size());
        connection.out.append(reinterpret_cast<const char*>(&header), sizeof header);
        connection.out.append(reinterpret_cast<const char*>(&append), sizeof append);
        connection.out.append(as_text(body_));
    }

    void read_responses(Connection& connection) {
        FrameHeader header{};
        ByteView payload;
        int64_t now = now_ns();
        while (connection.next(header, payload)) {
            AppendResponse done{};
            if (header.type != static_cast<uint16_t>(FrameType::append_response) || !read_fixed(payload, done))
                continue;
            for (uint32_t i = 0; i < done.count; ++i) {
                AppendResponseItem item{};
                std::memcpy(&item, payload.data() + sizeof done + i * sizeof item, sizeof item);
                if (item.code == AppendCode::committed)
                    on_acknowledged(item.stream, now);
                else
                    on_refused("refused with code " + std::to_string(static_cast<uint32_t>(item.code)));
            }
        }
    }

    void read_peer_responses(Connection& connection) {
        const int64_t now = now_ns();
        const std::string_view in = connection.in;
        std::vector<Response> responses;
        while (size_t size = connection.peer->decode(in.substr(connection.begin), responses, connection.out))
            connection.begin += size;
        for (const Response& response : responses) {
            if (response.error.empty())
                on_acknowledged(response.number, now);
            else
                on_refused(response.error);
        }
    }

    void on_refused(const std::string& reason) {
        --in_flight_;
        ++result_.refused;
        if (options_.kill == 0) result_.error = reason;  // refusals are expected during a failover
    }

    void on_acknowledged(uint64_t number, int64_t now) {
        --in_flight_;
        if (options_.kill > 0) result_.failover_ms = static_cast<double>(now - start_) / 1e6;
        const Pending& pending = pending_[number & (pending_.size() - 1)];
        ++result_.acknowledged;
        result_.content += pending.checksum;
        // Count by the time of the response. Counting only appends that were also sent in the measurement period
        // would understate the rate of a system with a high latency.
        if (now >= count_from_ && now <= stop_) ++result_.counted;
        if (pending.scheduled_ns >= count_from_) latencies_.push_back(now - pending.scheduled_ns);
    }

    void summarize() {
        result_.seconds = options_.seconds;
        result_.per_second = static_cast<double>(result_.counted) / options_.seconds;
        if (latencies_.empty()) return;
        std::sort(latencies_.begin(), latencies_.end());
        auto at = [this](double fraction) {
            auto index = static_cast<size_t>(fraction * static_cast<double>(latencies_.size() - 1));
            return static_cast<double>(latencies_[index]) / 1000;
        };
        result_.p50_us = at(0.5);
        result_.p99_us = at(0.99);
        result_.p999_us = at(0.999);
        result_.max_us = at(1);
        double sum = 0;
        for (int64_t latency : latencies_) sum += static_cast<double>(latency);
        result_.mean_us = sum / static_cast<double>(latencies_.size()) / 1000;
    }

    const LoadOptions options_;
    Random random_;
    LoadResult result_;
    std::vector<std::unique_ptr<Connection>> connections_;
    std::vector<pollfd> poll_fds_;
    std::optional<Client> client_;  // if set, there are no connections_
    Batch batch_;
    AppendOptions append_options_;
    std::vector<TopicInfo> topics_;
    std::vector<Pending> pending_;
    std::vector<std::byte> body_, record_;
    std::vector<std::byte> random_bytes_;  // records are random slices, so they are incompressible
    std::deque<int64_t> latencies_;        // a growing vector would stall the load for milliseconds while it is copied
    uint64_t sent_ = 0, in_flight_ = 0;
    int64_t start_ = 0, count_from_ = 0, stop_ = 0;
};

/// Adds the records of one TailData frame to `result`. Returns false if an LSN is missing.
bool sum_entries(ByteView entries, TailResult& result) {
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) {
        if (header->kind != EntryKind::batch) continue;
        if (header->lsn_first != result.last_lsn + 1) return false;
        RecordReader records(*header, cursor.body());
        while (auto record = records.next()) {
            ++result.records;
            ++result.last_lsn;
            result.bytes += record->size();
            result.content += checksum(*record);
        }
    }
    return true;
}

Result<void> read_records(const std::string& address, const std::string& topic, bool is_scan, TailResult& result) {
    TRY(reader, Client::open({.endpoints = {address}}));
    client::Admin admin(reader);
    TRY_VOID(admin.connect(seconds(10)));
    admin.omit_topic_names();
    const int64_t start = now_ns();
    TopicId wanted = kNoTopic;
    if (is_scan) {
        TRY(found, reader.topic(topic));
        wanted = found.id;
    }
    const Scope scope = topic.empty() ? Scope() : Scope(topic);
    Tail tail = reader.tail(From::first(), {.topic = is_scan ? Scope() : scope});
    for (;;) {
        TRY(record, tail.next());
        if (!record) break;
        if (is_scan && client::Admin::last_record(tail).topic != wanted) continue;
        ++result.records;
        if (raw(record->position_in(scope)) != result.records) return error(Errc::failed, "a record is missing");
        result.last_lsn = raw(record->lsn);
        result.bytes += record->data.size();
        result.content += checksum(as_bytes(record->data));
    }
    result.seconds = static_cast<double>(now_ns() - start) * 1e-9;
    result.megabytes_per_second = static_cast<double>(result.bytes) / 1e6 / result.seconds;
    return {};
}

Result<void> cycle_topics(const LoadOptions& options) {
    TRY(client, Client::open({.endpoints = {options.address}}));
    const auto groups = make_topic_names(options);
    for (const std::vector<std::string>& names : groups) TRY_VOID(client.create_topics(names));
    TRY(topics, client.topics());
    const uint64_t listed = topics.size();
    if (listed != options.topics) return error(Errc::failed, "the list has " + std::to_string(listed) + " topics");
    for (const std::vector<std::string>& names : groups) TRY_VOID(client.delete_topics(names));
    return {};
}

}  // namespace

LoadResult run_load(const LoadOptions& options) { return LoadGenerator(options).run(); }

TailResult run_tail(const std::string& address) {
    TailResult result;
    Connection connection;
    if (!connection.open(address, result.error) || !connection.handshake(result.error)) return result;
    int64_t start = now_ns();
    constexpr uint64_t kCredit = 16u << 20;
    TailOpen open{};
    open.size = sizeof open;
    open.flags = kTailLinearizable;  // even a lagging member returns all acknowledged records
    open.from = TailFrom::first;
    open.credit = kCredit;
    connection.put(make_frame(FrameType::tail_open, 1, fixed_bytes(open)));
    uint64_t used = 0;
    for (bool more = connection.flush(); more;) {
        FrameHeader header{};
        ByteView payload;
        TailData data{};
        TailEnd end{};
        if (!connection.wait(header, payload)) {
            result.error = "the stream ended unexpectedly";
        } else if (header.type == static_cast<uint16_t>(FrameType::tail_end) && read_fixed(payload, end)) {
            if (end.code != TailCode::end)
                result.error = "tail ended with " + std::to_string(static_cast<uint32_t>(end.code));
            break;
        } else if (header.type == static_cast<uint16_t>(FrameType::tail_data) && read_fixed(payload, data)) {
            if (!sum_entries(payload.subspan(fixed_size(payload)), result)) result.error = "an LSN is missing";
            used += payload.size();
        }
        if (!result.error.empty()) return result;
        if (used < kCredit / 4) continue;
        TailCredit credit{sizeof(TailCredit), 0, used};
        connection.put(make_frame(FrameType::tail_credit, 1, fixed_bytes(credit)));
        used = 0;
        more = connection.flush();
    }
    result.seconds = static_cast<double>(now_ns() - start) * 1e-9;
    result.megabytes_per_second = static_cast<double>(result.bytes) / 1e6 / result.seconds;
    return result;
}

TailResult run_read(const std::string& address, const std::string& topic, bool is_scan) {
    TailResult result;
    if (auto read = read_records(address, topic, is_scan, result); !read) result.error = read.error().message;
    return result;
}

std::string run_topic_cycle(const LoadOptions& options) {
    const auto done = cycle_topics(options);
    return done ? "" : done.error().message;
}

std::string to_json(const LoadOptions& options, const LoadResult& result) {
    std::array<char, 1024> text;
    std::snprintf(text.data(), text.size(),
                  "{\"in_flight\":%u,\"connections\":%u,\"record_bytes\":%u,\"rate\":%.0f,\"seconds\":%.2f,"
                  "\"per_second\":%.1f,\"p50_us\":%.1f,\"p99_us\":%.1f,\"p999_us\":%.1f,\"max_us\":%.1f,"
                  "\"mean_us\":%.1f,\"elapsed_s\":%.3f,\"failover_ms\":%.1f,"
                  "\"acknowledged\":%lu,\"refused\":%lu,\"content\":\"%016lx\",\"generator_cpu_s\":%.3f,"
                  "\"cpu_s\":%.3f,\"written\":%lu,\"error\":\"%s\"}",
                  options.in_flight, options.connections, options.record_bytes, options.rate, result.seconds,
                  result.per_second, result.p50_us, result.p99_us, result.p999_us, result.max_us, result.mean_us,
                  result.elapsed, result.failover_ms, result.acknowledged, result.refused, result.content,
                  result.cpu_seconds, result.servers_cpu_seconds, result.servers_written, result.error.c_str());
    return text.data();
}

std::string to_json(const TailResult& result) {
    std::array<char, 512> text;
    std::snprintf(text.data(), text.size(),
                  "{\"records\":%lu,\"bytes\":%lu,\"content\":\"%016lx\",\"last_lsn\":%lu,\"seconds\":%.6f,"
                  "\"megabytes_per_second\":%.1f,\"error\":\"%s\"}",
                  result.records, result.bytes, result.content, result.last_lsn, result.seconds,
                  result.megabytes_per_second, result.error.c_str());
    return text.data();
}

}  // namespace raftd::bench
