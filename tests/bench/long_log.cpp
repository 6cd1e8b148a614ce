#include "tests/bench/long_log.h"

#include <algorithm>
#include <cstdio>
#include <cstring>

#include "base/random.h"
#include "daemon/config_history.h"
#include "daemon/log/log_buffer.h"
#include "io/asio/files.h"
#include "io/asio/loop.h"
#include "proto/control.pb.h"
#include "snapshot/datadir/data_dir.h"
#include "snapshot/leveldb_store.h"
#include "state/state.h"
#include "wal/wal.h"

namespace raftd::bench {
namespace {

constexpr uint64_t kWriteBytes = 4u << 20;
constexpr const char* kTopicName = "rare";

struct NullLog final : LogSink {
    bool is_enabled(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

class LongLogBuilder final : public io::Handler {
public:
    LongLogBuilder(io::asio::Loop& loop, snapshot::DataDir dir, wal::RecoveryResult recovered,
                   const LongLogOptions& options)
        : loop_(loop),
          dir_(std::move(dir)),
          options_(options),
          wal_(std::move(recovered.wal)),
          buffer_(recovered.last),
          state_({}, dir_.base, dir_.genesis.feature_level, daemon::genesis_config(dir_.genesis)),
          store_factory_(dir_.path + "/state"),
          now_ms_(options.first_ms) {}

    void handle(io::Event& event) override {
        if (auto* done = std::get_if<io::Completed>(&event.payload)) {
            if (done->job)
                done->job->on_done();
            else
                wal_->on_completion(*done);
        }
        if (auto id = wal_->take_durable()) durable_ = *id;
    }
    void end_turn(Instant now) override { wal_->tick(now); }

    Result<LongLogSummary> build() {
        TRY(store, store_factory_.open());
        store_ = std::move(store);
        summary_.first_ms = now_ms_;
        archiving_ = options_.archived_fraction > 0;
        TRY_VOID(open_producers());
        if (options_.topic_interval != 0) TRY_VOID(create_topic());
        const auto archived = static_cast<uint64_t>(options_.archived_fraction * static_cast<double>(options_.records));
        while (archiving_ && summary_.records < options_.records) {
            TRY_VOID(append());
            if (options_.archive_records != 0 && !ended_archive_ && summary_.records % options_.archive_records == 0)
                TRY_VOID(end_archive());
            if (ended_archive_ && summary_.records >= archived) TRY_VOID(take_snapshot());
        }
        const uint64_t unstored = options_.unstored_entries * options_.batch_records;
        while (summary_.records + unstored < options_.records) TRY_VOID(append());
        TRY_VOID(flush_buffer());
        TRY_VOID(store_state());
        while (summary_.records < options_.records) TRY_VOID(append());
        TRY_VOID(flush_buffer());
        wal_->begin_close();
        while (!wal_->is_closed()) turn();
        summary_.entries = raw(state_.applied());
        summary_.last_ms = now_ms_;
        summary_.producers = state_.producers().count();
        summary_.digest = state_.digest();
        return summary_;
    }

private:
    Result<void> open_producers() {
        for (uint64_t i = 0; i < options_.producers; ++i) {
            const std::string name = "producer-" + std::to_string(i);
            pb::Request request;
            request.mutable_open_producer()->set_name(name);
            TRY(effects, apply_command(request));
            producer_ids_.push_back(effects.producer.id);
        }
        return {};
    }

    Result<void> create_topic() {
        pb::Request request;
        request.mutable_create_topics()->add_names(kTopicName);
        TRY_VOID(apply_command(request));
        if (state_.topics().find(kTopicName) == nullptr) return error(Errc::failed, "cannot create the topic");
        return {};
    }

    Result<void> append() {
        const uint64_t count = std::min(options_.batch_records, options_.records - summary_.records);
        body_.resize(body_bytes_for(count, count * options_.record_bytes));
        const auto length = static_cast<uint32_t>(options_.record_bytes);
        auto* text = reinterpret_cast<char*>(body_.data()) + count * sizeof length;
        for (uint64_t i = 0; i < count; ++i) {
            std::memcpy(body_.data() + i * sizeof length, &length, sizeof length);
            fill_record(raw(buffer_.end().lsn_next) + i, text + i * length, length);
        }
        EntryHeader draft = make_batch_header(static_cast<uint32_t>(count), body_);
        if (!producer_ids_.empty()) {
            draft.producer = producer_ids_[batches_ % producer_ids_.size()];
            draft.producer_epoch = 1;
            draft.sequence = batches_ / producer_ids_.size() + 1;
        }
        if (options_.topic_interval != 0 && batches_ % options_.topic_interval == 0) {
            const auto& topic = *state_.topics().find(kTopicName);
            draft.topic = topic.id;
            draft.position = topic.next_position;
        }
        ++batches_;
        summary_.records += count;
        TRY_VOID(add(draft, body_));
        return {};
    }

    Result<void> end_archive() {
        pb::Request request;
        request.mutable_take_snapshot();
        TRY_VOID(apply_command(request));
        return {};
    }

    Result<state::ApplyResult> apply_command(const pb::Request& request) {
        const std::string body = state::command_of(request).SerializeAsString();
        EntryHeader draft = make_batch_header(0, as_bytes(body));
        draft.kind = EntryKind::command;
        return add(draft, as_bytes(body));
    }

    Result<state::ApplyResult> add(const EntryHeader& draft, ByteView body) {
        EntryHeader header = buffer_.append(draft, body, Term{1}, LogTime{++now_ms_});
        state::ApplyResult effects = state_.apply(header, body);
        ended_archive_ = effects.ends_archive;
        if (buffer_.bytes() >= kWriteBytes || (archiving_ && ended_archive_)) TRY_VOID(flush_buffer());
        return effects;
    }

    Result<void> flush_buffer() {
        if (written_ == buffer_.last()) return {};
        std::vector<Slice> slices;
        buffer_.slices(written_ + 1, buffer_.last(), slices);
        const LogPoint before = buffer_.point_at(written_).value();
        if (archiving_) {
            TRY_VOID(archive(before, slices));
        } else {
            write_to_log(before, slices);
        }
        written_ = buffer_.last();
        buffer_.release(written_, 0);
        return {};
    }
    void write_to_log(const LogPoint& before, const std::vector<Slice>& slices) {
        wal_->write({++write_, hard(), before, buffer_.last(), slices});
        while (durable_ < write_) turn();
    }
    Result<void> archive(const LogPoint& before, const std::vector<Slice>& slices) {
        if (!writer_) writer_.emplace(snapshot_dir(), before, 1);
        for (const Slice& slice : slices) TRY_VOID(writer_->add(loop_.world().files, slice.view()));
        if (!ended_archive_) return {};
        TRY(info, writer_->finish(loop_.world().files));
        archives_.push_back(info);
        writer_.reset();
        return {};
    }

    Result<void> store_state() {
        state::StoreBatch content = state_.encode();
        content.marker.cluster_id = dir_.identity.cluster_id;
        content.marker.incarnation = dir_.identity.incarnation;
        TRY_VOID(state::replace_content(*store_, content));
        return store_->flush();
    }

    /// Publishes a snapshot of the archives. Later entries go to the write-ahead log.
    Result<void> take_snapshot() {
        archiving_ = false;
        TRY_VOID(store_state());
        snapshot::SnapshotManifest manifest;
        manifest.cluster_id = dir_.genesis.cluster_id;
        manifest.cluster_name = dir_.genesis.cluster_name;
        manifest.genesis_name = dir_.current.genesis_name;
        manifest.genesis_hash = snapshot::genesis_hash(dir_.genesis);
        manifest.at = state_.point();
        manifest.feature_level = state_.feature_level();
        const auto genesis = daemon::genesis_config(dir_.genesis);
        snapshot::SnapshotConfig config{genesis.index, genesis.membership, {}};
        for (const auto& [id, info] : genesis.infos) config.infos.push_back(info);
        manifest.configs.push_back(config);
        manifest.used_ids = state_.used_ids();
        manifest.archives = archives_;
        manifest.archive_count = archives_.size();
        summary_.archives = archives_.size();
        summary_.archived_records = summary_.records;
        io::Files& files = loop_.world().files;
        TRY(state, snapshot::write_state_file(files, snapshot_dir(), state_.point(), *store_));
        manifest.state = state;
        TRY_VOID(snapshot::publish(files, snapshot_dir(), manifest));
        wal_->reset(state_.point());
        write_to_log(state_.point(), {});
        return {};
    }

    HardState hard() const { return {Term{1}, dir_.identity.id}; }
    std::string snapshot_dir() const { return dir_.path + "/snapshot"; }
    void turn() { loop_.turn(*this, loop_.world().clock.now() + milliseconds(20)); }

    io::asio::Loop& loop_;
    snapshot::DataDir dir_;
    const LongLogOptions options_;
    std::unique_ptr<wal::Wal> wal_;
    daemon::LogBuffer buffer_;
    state::State state_;
    snapshot::LevelDbFactory store_factory_;
    std::unique_ptr<state::Store> store_;
    std::optional<snapshot::ArchiveWriter> writer_;
    std::vector<snapshot::ArchiveInfo> archives_;
    std::vector<uint64_t> producer_ids_;
    std::vector<std::byte> body_;
    bool archiving_ = false, ended_archive_ = false;
    Index written_{};
    WriteId write_{}, durable_{};
    uint64_t batches_ = 0, now_ms_;
    LongLogSummary summary_;
};

}  // namespace

void fill_record(uint64_t lsn, char* into, uint64_t bytes) {
    static const std::string filler = [] {
        std::string text(8192, '\0');
        Random random(11);
        for (char& c : text) c = "0123456789abcdef"[random.below(16)];
        return text;
    }();
    char digits[24];
    const auto length =
        static_cast<uint64_t>(std::snprintf(digits, sizeof digits, "%llu ", static_cast<unsigned long long>(lsn)));
    std::memcpy(into, digits, std::min(length, bytes));
    for (uint64_t at = length; at < bytes;) {
        const uint64_t from = (lsn * 61 + at) % (filler.size() / 2);
        const uint64_t part = std::min<uint64_t>(bytes - at, filler.size() / 2);
        std::memcpy(into + at, filler.data() + from, part);
        at += part;
    }
}

Result<LongLogSummary> make_long_log(const std::string& path, const LongLogOptions& options) {
    NullLog null_log;
    io::asio::Loop loop({}, null_log);
    TRY(dir, snapshot::prepare_startup(loop.world().files, path, 1));
    TRY(recovered, wal::open(loop.world(), {.dir = path + "/wal",
                                            .cluster_id = dir.identity.cluster_id,
                                            .incarnation = dir.identity.incarnation,
                                            .base = dir.base,
                                            .segment_bytes = options.segment_bytes,
                                            .salt_seed = 7}));
    if (recovered.last.index != Index{0}) return error(Errc::conflict, path + ": the log is not empty");
    return LongLogBuilder(loop, std::move(dir), std::move(recovered), options).build();
}

}  // namespace raftd::bench
