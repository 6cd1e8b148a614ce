#include "sim/actors/key_workload.h"

#include <array>

#include "base/key_scope.h"
#include "base/record_metadata.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kFirstKeyWriterHost = 160, kFirstKeyReaderHost = 165, kKeyOperatorHost = 191;
constexpr uint32_t kKeyWriters = 3, kKeyReaders = 2, kFinalKeyReads = 3;
constexpr size_t kKeyWindow = 4;
constexpr Duration kKeyReadMax = seconds(3);

/// Selects partition 0, because the topic may have partitions.
std::string partition_text(const std::string& topic) {
    return topic.empty() || topic.ends_with('*') ? topic : topic + "@0";
}

/// Adjacent records with the same topic share a batch.
client::EncodedBatch encode_keyed(const KeyedAppend& append) {
    const std::string value = append.value(), serial = std::to_string(append.serial);
    std::string headers;
    put_header(headers, {kSerialHeader, serial});

    std::vector<client::EncodedBatch> parts;
    std::deque<std::string> items;
    std::vector<ByteView> values, metadata;
    for (size_t i = 0; i < append.records.size(); ++i) {
        const KeyedAppend::Record& record = append.records[i];
        RecordMetadata item{.is_null = record.is_tombstone, .key = record.key};
        if (i == 0) item = {0, record.is_tombstone, record.key, headers, 1};
        items.push_back(item.encode_if_needed());
        metadata.push_back(as_bytes(items.back()));
        values.push_back(record.is_tombstone ? ByteView() : as_bytes(value));

        if (i + 1 < append.records.size() && append.records[i + 1].topic == record.topic) continue;
        parts.push_back(client::EncodedBatch::encode(std::exchange(values, {}), std::exchange(metadata, {})));
        parts.back().topic = partition_text(record.topic);
    }

    for (const KeyedAppend::Condition& condition : append.conditions) {
        client::EncodedBatch& part = parts.emplace_back();
        part.topic = partition_text(condition.topic);
        part.key_conditions.push_back({condition.key, condition.version});
    }

    std::optional<std::string_view> id;
    if (!append.id.empty()) id = append.id;
    Result<client::EncodedBatch> batch = client::EncodedBatch::join(std::move(parts), {}, id);
    if (!batch) fail_run("cannot encode the valid append {}: {}", append.serial, batch.error().message);
    return std::move(*batch);
}

Reason to_key_reason(client::Refusal refusal) {
    switch (refusal) {
        case client::Refusal::key_changed: return Reason::key_changed;
        case client::Refusal::id_reused: return Reason::id_reused;
        case client::Refusal::indexing: return Reason::indexing;
        case client::Refusal::topic_compacted: return Reason::topic_compacted;
        default: return Reason::none;
    }
}

KeyedAnswer to_keyed_answer(const KeyedAppend& append, const client::AppendReceipt& receipt) {
    KeyedAnswer answer{receipt.outcome,   receipt.is_duplicate || receipt.is_repeated_id,
                       receipt.first_lsn, receipt.first_position,
                       receipt.term,      receipt.timestamp_ms};
    if (receipt.outcome != Outcome::refused) return answer;

    answer.error = *receipt.error;
    answer.error.reason = to_key_reason(receipt.refusal);
    answer.needs_feature = receipt.refusal == client::Refusal::needs_feature;
    answer.version = receipt.key_lsn;
    if (answer.error.reason != Reason::key_changed) return answer;

    for (size_t i = 0; i < append.conditions.size(); ++i) {
        const KeyedAppend::Condition& condition = append.conditions[i];
        const bool has_topic =
            !receipt.refused_topic || receipt.topics.at(*receipt.refused_topic).name() == condition.topic;
        if (has_topic && receipt.refused_key == condition.key) answer.condition = i;
    }
    if (!answer.condition) fail_run("K1: the refusal of append {} names none of its conditions", append.serial);
    return answer;
}

}  // namespace

/// A host on which one writing process follows another.
class KeyWorkload::Writer {
public:
    Writer(SimContext& context, KeyWorkload& workload, uint32_t host, bool is_limited)
        : workload_(workload), client_(context.kernel, context.network, host), is_limited_(is_limited) {}

    /// Kills the process, whose appends may still commit.
    void restart(Random& random) {
        client::SessionOptions options;
        options.timeout = milliseconds(500) + random_below(random, seconds(5));
        options.exactly_once = workload_.load_.uses_producers && random.chance(0.6);
        client_.restart(workload_.cluster_.committed_addresses(), std::move(options));
        window_.clear();
    }

    void send(const KeyedAppend& append) {
        if (window_.size() >= kKeyWindow || client_.session().submit(encode_keyed(append)) == 0) return;
        const KeyedAccess access = is_limited_ ? find_limited_access(append) : KeyedAccess{};
        window_.push_back(&workload_.checker_.on_sent(append, access));
    }

    void collect_answers() {
        for (client::AppendReceipt receipt; !window_.empty() && client_.session().take_result(receipt);) {
            KeyChecker::Attempt& attempt = *window_.front();
            window_.pop_front();
            const bool is_committed = receipt.outcome == Outcome::committed;
            last_answer = is_committed ? fmt::format("LSN {}", receipt.first_lsn) : receipt.error->message;
            if (workload_.trace_.enabled)
                workload_.trace_.print(workload_.kernel_.now(), "keys",
                                       fmt::format("append {}: {}", attempt.append.serial, last_answer));

            workload_.checker_.on_answer(attempt, to_keyed_answer(attempt.append, receipt));
            has_passed_both |= is_committed && !attempt.append.conditions.empty() && !attempt.append.id.empty();
        }
    }

    bool is_idle() const { return window_.empty(); }

    bool has_passed_both = false;  // an append with a key condition and an ID was committed
    std::string last_answer = "no answer";

private:
    KeyWorkload& workload_;
    ControlClient client_;
    const bool is_limited_;
    std::deque<KeyChecker::Attempt*> window_;
};

/// A host that runs one read at a time.
class KeyWorkload::Reader {
public:
    Reader(SimContext& context, KeyWorkload& workload, ClientOracle& oracle, uint32_t host, bool is_limited)
        : workload_(workload),
          oracle_(oracle),
          client_(context.kernel, context.network, host),
          host_(host),
          is_limited_(is_limited) {}

    /// Opens a read by key or, to check the ends of appends, of the last records of a scope. `member` may be 0.
    void open(Random& random, KeyReadRequest request, uint32_t member) {
        const Cluster& cluster = workload_.cluster_;
        if (read_) client_.session().close_tail(tail_);
        if (reads_ % 16 == 0 || !workload_.is_running_) client_.restart(cluster.committed_addresses());
        ++reads_;

        client::TailRequest options{.from = request.from, .linearizable = request.is_linearizable};
        if (request.to != KeyReadRequest{}.to) options.to = as_position(request.to);
        const TopicId id = random.chance(0.3) ? oracle_.topics().find(request.scope) : kNoTopic;
        if (!request.scope.empty()) options.scope = with_record_key({partition_text(request.scope), id}, request.key);
        if (member != 0) options.member = cluster.member_name(member);
        if (random.chance(0.2)) options.window_bytes = 2048;
        options.allow_gaps = request.scope.empty();
        options.with_topic_names = request.scope.empty();

        // A following read ends at its `to`, which a later record passes.
        options.follow = options.to && random.chance(0.3);
        request.is_linearizable &= !options.follow;

        tail_ = client_.session().open_tail(options);
        read_.emplace(workload_.checker_.history(), workload_.coverage_, std::move(request), host_);
        deadline_ = workload_.kernel_.now() + kKeyReadMax;
        obstacle = "the read did not end";
    }

    void poll() {
        if (!read_) return;
        client::TailStream& tail = client_.session().tail(tail_);
        // A read that starts at an LSN must not accept any loss.
        const Lsn accepted_loss = read_->request().from.number() ? Lsn{} : tail.accepted_loss();

        std::array<client::StreamRecord, 64> records;
        while (const size_t count = tail.next(records))
            for (const client::StreamRecord& record : std::span(records).first(count)) {
                oracle_.on_delivered(record);
                if (is_limited_ &&
                    (record.topic == kNoTopic || !may_limited_read(oracle_.topics().at(record.topic).name)))
                    fail_run("K6: a limited reader got LSN {} of a hidden topic", record.lsn);
                read_->on_record(record.lsn, record.is_continued, accepted_loss);
            }

        if (!tail.has_ended() && workload_.kernel_.now() < deadline_) return;
        if (tail.has_ended()) check_end(tail.failure(), accepted_loss);
        client_.session().close_tail(tail_);
        read_.reset();
    }

    bool is_idle() const { return !read_; }

    std::string obstacle;  // why the last read has not completed, or empty if it has

private:
    void check_end(const std::optional<Error>& failure, Lsn accepted_loss) {
        obstacle.clear();
        if (!failure) return read_->on_complete(accepted_loss);
        if (failure->code != Errc::not_found) obstacle = failure->message;

        // A fault of keys/ must never reach a reader, because the member can scan the log instead.
        const bool is_corrupt = failure->code == Errc::damaged && !workload_.load_.expects_corruption;
        const bool is_wrong = failure->reason == Reason::indexing || failure->code == Errc::bad_input;
        if (is_corrupt || is_wrong) fail_run("K3: a read of `{}` failed: {}", read_->request().scope, failure->message);
    }

    KeyWorkload& workload_;
    ClientOracle& oracle_;
    ControlClient client_;
    const uint32_t host_;
    const bool is_limited_;
    std::optional<KeyRead> read_;
    client::TailId tail_{};
    Instant deadline_{};
    uint64_t reads_ = 0;
};

KeyWorkload::KeyWorkload(SimContext& context, Cluster& cluster, ClientOracle& oracle, const Knobs& knobs)
    : SimActor(context),
      cluster_(cluster),
      load_(*knobs.keys),
      random_(context.kernel.random.next()),
      checker_(cluster.checker(), context.coverage),
      requests_(checker_, load_.topics),
      faults_(context, cluster),
      operator_(context.kernel, context.network, kKeyOperatorHost) {
    checker_.expects_corruption = knobs.net.corrupt > 0;

    const auto limit_if = [&](bool is_last, uint32_t host) {
        if (!is_last || !knobs.cluster.use_tls) return false;
        network_.certificates[host].permissions = parse_permissions(kLimitedPermissions).value();
        return true;
    };
    for (uint32_t i = 0, host = kFirstKeyWriterHost; i < kKeyWriters; ++i, ++host)
        writers_.push_back(std::make_unique<Writer>(context, *this, host, limit_if(i + 1 == kKeyWriters, host)));
    for (uint32_t i = 0, host = kFirstKeyReaderHost; i < kKeyReaders; ++i, ++host)
        readers_.push_back(
            std::make_unique<Reader>(context, *this, oracle, host, limit_if(i + 1 == kKeyReaders, host)));
}

KeyWorkload::~KeyWorkload() = default;

void KeyWorkload::start() {
    is_running_ = true;
    for (const auto& writer : writers_) writer->restart(random_);
    kernel_.schedule_in(seconds(1), actor_, act, 0);
    if (load_.raise_after) kernel_.schedule_in(*load_.raise_after, actor_, raise_level, 0);
}

void KeyWorkload::stop() {
    is_running_ = false;
    for (const auto& writer : writers_) writer->restart(random_);
    if (random_.chance(0.3)) faults_.block_writes();
}

void KeyWorkload::fire(uint32_t kind, uint64_t) {
    if (!is_running_) return;
    if (kind == raise_level) return request_raise();

    // After a short gap, a request arrives while the leader still looks up or replicates the previous one.
    const Duration gap_max = random_.chance(0.3) ? milliseconds(3) : load_.gap * 3;
    kernel_.schedule_in(random_below(random_, gap_max), actor_, act, 0);
    for (const auto& writer : writers_) writer->collect_answers();
    for (const auto& reader : readers_) reader->poll();

    send_appends();
    Reader& reader = *readers_[random_.below(readers_.size())];
    if (!reader.is_idle() || random_.chance(0.5)) return;
    const std::vector<uint32_t> machines = cluster_.machines();
    const uint32_t member = machines.empty() || random_.chance(0.3) ? 0 : machines[random_.below(machines.size())];
    reader.open(random_, random_.chance(0.25) ? requests_.next_plain_read(random_) : requests_.next_read(random_),
                member);
}

/// Sends one append, and often another at the same time with the same ID or the same conditions.
void KeyWorkload::send_appends() {
    const auto random_writer = [this]() -> Writer& { return *writers_[random_.below(writers_.size())]; };
    if (random_.chance(0.02)) random_writer().restart(random_);

    const KeyedAppend& append = requests_.next_append(random_);
    random_writer().send(append);
    if (!append.is_checked() || random_.chance(0.7)) return;
    const bool repeats = !append.id.empty() && random_.chance(0.7);
    const KeyedAppend& second = repeats ? append : requests_.make_rival(append);
    random_writer().send(second);
}

/// Asks for the raise until it is committed. The leader refuses it while a member is unreachable.
void KeyWorkload::request_raise() {
    if (checker_.history().is_enabled(Index{cluster_.checker().committed()}))
        return coverage_.hit(CoveragePoint::key_level_raised);

    pb::Request request;
    request.mutable_raise_feature();
    operator_.restart(cluster_.committed_addresses());
    operator_.send(request);
    kernel_.schedule_in(milliseconds(500), actor_, raise_level, 0);
}

std::string KeyWorkload::probe() {
    const KeyHistory& history = checker_.history();
    if (!history.is_enabled(Index{cluster_.checker().committed()})) return {};

    Writer& writer = *writers_.front();
    if (!has_probed_) {
        writer.restart(random_);
        writer.has_passed_both = false;
        has_probed_ = true;
    }
    writer.collect_answers();
    if (writer.has_passed_both) return {};

    // Any existing topic will do, because the cluster may have no room for another one. Records without a topic are
    // never compacted.
    const std::map<std::string, TopicId>& topics = history.retention().topics().existing();
    if (topics.empty()) return {};
    const std::string& topic = topics.begin()->first;
    const KeyedAppend append{.records = {{"", "probe"}},
                             .conditions = {{topic, "hot", history.version(topic, "hot")}},
                             .id = fmt::format("probe{:x}", random_.next())};
    if (writer.is_idle()) writer.send(checker_.add(append));
    return "does not accept a true key condition and a new ID: " + writer.last_answer;
}

std::string KeyWorkload::read_from(uint32_t member) {
    Reader& reader = *readers_.front();
    const auto [reads, is_first] = final_reads_.try_emplace(member, 0);
    if (!is_first) {
        reader.poll();
        if (!reader.is_idle()) return "cannot serve a read by key: " + reader.obstacle;
        reads->second += reader.obstacle.empty();
    }
    if (reads->second >= kFinalKeyReads) return {};

    // The first read needs every run, and therefore makes the member notice a corrupt one.
    const std::string obstacle = reader.obstacle;
    KeyReadRequest request = reads->second == 0 ? KeyReadRequest{"*", "hot"} : requests_.next_read(random_);
    request.is_linearizable = true;
    request.to = KeyReadRequest{}.to;
    reader.open(random_, std::move(request), member);
    return "cannot serve a read by key: " + obstacle;
}

}  // namespace raftd::sim
