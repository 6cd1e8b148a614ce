// A write-ahead log on a simulated disk, with a model of all requested and acknowledged writes. The model
// determines which results of a recovery are valid.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/check.h"
#include "base/checksum.h"
#include "sim/world/machine.h"
#include "wal/format.h"
#include "wal/wal.h"

namespace raftd::wal {

/// A requested write and the log that results from it.
struct ModelWrite {
    WriteId id;
    HardState hard;
    Index keep;
    std::vector<LogPoint> log;  // the point after each entry
};

struct WalModel {
    std::vector<ModelWrite> writes;                      // since the last recovery, whose result is the first element
    std::map<uint64_t, std::vector<std::byte>> entries;  // every entry ever created, by chain value
    WriteId acked{};
    const std::vector<LogPoint>& log() const { return writes.back().log; }
    LogPoint end() const { return log().empty() ? LogPoint{} : log().back(); }
    LogPoint at(uint64_t index) const { return index == 0 ? LogPoint{} : log().at(index - 1); }
};

class WalRig {
public:
    explicit WalRig(uint64_t seed = 1) : random_(seed) {
        options.dir = "d/wal";
        options.cluster_id = {1, 2};
        options.incarnation = {3, 4};
        options.first_segment_bytes = 64 << 10;
        options.segment_bytes = 64 << 10;
        options.group_bytes_max = 16 << 10;
        options.disk_free_reserve = 0;
        options.salt_seed = seed;
        storage.make_dir("d");
        storage.sync_dir("");
    }

    void init() {
        sim::SimWorld setup(storage);
        ASSERT_TRUE(create_first_segment(setup.machine().files(), options));
        model.writes = {{WriteId{}, {}, {}, {}}};
    }
    /// Returns a copy of the disk and the model, without a running process.
    std::unique_ptr<WalRig> copy() const {
        auto clone = std::make_unique<WalRig>();
        clone->storage = storage;
        clone->options = options;
        clone->create_time = create_time;
        clone->model = model;
        clone->random_ = random_;
        clone->next_id_ = next_id_;
        return clone;
    }
    /// Returns the open error or the exit message of the process, for use in assertion messages.
    std::string failure_message() const {
        if (!open_error.message.empty()) return open_error.message;
        return world && world->exit_status() ? world->exit_status()->message : "";
    }
    /// Starts a new process and compares the recovered log with the model, byte by byte. Returns false if the
    /// log cannot be opened or the process exits.
    bool start() {
        if (!start_unchecked()) return false;
        std::function<sim::DiskFault(uint64_t, const sim::DiskCall&)> hook;
        std::swap(hook, storage.fault_hook);  // disables fault injection during the check
        check_recovered();
        std::swap(hook, storage.fault_hook);
        return true;
    }
    bool start_unchecked() {
        EXPECT_EQ(wal, nullptr);
        world = std::make_unique<sim::SimWorld>(storage, random_.next());
        world->on_event([this](io::Event& event) { on_event(event); });
        world->disk_model().create_latency = create_time;
        open_error = Error{};
        bool up = world->machine().run([&] {
            Result<RecoveryResult> opened = open(world->io(), options);
            if (!opened)
                open_error = opened.error();
            else
                recovered = std::move(*opened);
        });
        if (!up || open_error.code != Errc::failed || storage.is_down()) {
            recovered.wal.reset();
            return false;
        }
        wal = std::move(recovered.wal);
        return true;
    }
    /// Like start(), but if the log has holes, checks only its end, its hard state and its terms.
    bool start_with_holes() {
        if (!start_unchecked()) return false;
        std::function<sim::DiskFault(uint64_t, const sim::DiskCall&)> hook;
        std::swap(hook, storage.fault_hook);
        if (wal->holes().empty())
            check_recovered();
        else
            check_end(), check_terms();
        std::swap(hook, storage.fault_hook);
        return true;
    }
    /// Verifies the terms of all intact entries and of the last entry of each hole. The Raft core needs these
    /// terms for its consistency check.
    void check_terms() const {
        for (uint64_t i = raw(recovered.base.index) + 1; i <= raw(recovered.last.index); ++i) {
            const bool is_in_hole = std::any_of(wal->holes().begin(), wal->holes().end(), [i](const Hole& hole) {
                return i > raw(hole.from.index) && i < raw(hole.to.index);
            });
            const auto next_run = std::find_if(recovered.term_runs.begin(), recovered.term_runs.end(),
                                               [i](const TermRun& run) { return raw(run.first) > i; });
            ASSERT_NE(next_run, recovered.term_runs.begin()) << i;
            if (is_in_hole) continue;
            EXPECT_EQ(std::prev(next_run)->term, model.at(i).term) << "entry " << i;
        }
    }
    /// Ends the process like SIGKILL. Unsynced data stays in the page cache.
    void kill() {
        wal.reset();
        world.reset();
    }
    void crash(const sim::CrashPolicy& policy) {
        kill();
        storage.fault_hook = nullptr;
        storage.crash(random_, policy);
    }
    void crash() { crash(sim::CrashPolicy::sample(random_)); }

    /// Verifies that the log contains all acknowledged writes and no data that was never requested.
    void check_recovered() {
        check_end();
        if (testing::Test::HasFatalFailure()) return;
        check_runs(model.log());
        check_content();
    }
    void check_end() {
        const ModelWrite* acked = nullptr;
        for (const ModelWrite& requested : model.writes)
            if (requested.id <= model.acked) acked = &requested;
        ASSERT_NE(acked, nullptr);
        uint64_t kept = acked->log.size();
        bool hard_known = false, log_known = false;
        std::vector<LogPoint> recovered_log;
        const uint64_t last = raw(recovered.last.index);
        for (const ModelWrite& requested : model.writes) {
            if (requested.id < acked->id) continue;
            if (requested.id > acked->id) kept = std::min(kept, raw(requested.keep));
            hard_known |= requested.hard == recovered.hard_state;
            bool same =
                last <= requested.log.size() && (last == 0 ? LogPoint{} : requested.log[last - 1]) == recovered.last;
            if (same && !log_known)
                recovered_log.assign(requested.log.begin(), requested.log.begin() + static_cast<long>(last));
            log_known |= same;
        }
        EXPECT_TRUE(hard_known) << "term " << raw(recovered.hard_state.term) << " vote "
                                << raw(recovered.hard_state.vote);
        ASSERT_TRUE(log_known) << "last " << last;
        ASSERT_GE(last, kept) << "acknowledged entries were lost";
        if (kept != 0) {
            EXPECT_EQ(recovered_log[kept - 1], acked->log[kept - 1]);
        }
        EXPECT_GE(recovered.hard_state.term, acked->hard.term);
        model.writes = {{model.acked, recovered.hard_state, {}, std::move(recovered_log)}};
    }
    void check_runs(const std::vector<LogPoint>& log) {
        std::vector<TermRun> runs;
        std::vector<Index> configs;
        for (const LogPoint& point : log) {
            if (point.index <= recovered.base.index) continue;
            if (runs.empty() || runs.back().term != point.term) runs.push_back({point.term, point.index});
            if (kind_of(point) == EntryKind::membership) configs.push_back(point.index);
        }
        EXPECT_EQ(recovered.term_runs, runs);
        ASSERT_EQ(recovered.configs.size(), configs.size());
        for (size_t i = 0; i < configs.size(); ++i) {
            EXPECT_EQ(recovered.configs[i].index, configs[i]);
            const auto& bytes = model.entries.at(log[raw(configs[i]) - 1].chain);
            EXPECT_TRUE(std::equal(recovered.configs[i].body.begin(), recovered.configs[i].body.end(),
                                   bytes.begin() + kEntryHeaderBytes, bytes.end()));
        }
    }
    EntryKind kind_of(const LogPoint& point) const {
        EntryHeader header;
        std::memcpy(&header, model.entries.at(point.chain).data(), sizeof header);
        return header.kind;
    }

    /// Reads the entire log and compares it with the model.
    void check_content() {
        uint64_t next = raw(wal->base().index) + 1;
        while (next <= model.log().size()) {
            ReadResult result = read({ReadRequest::By::index, next, 20'000, Index{UINT64_MAX}});
            if (result.code == ReadCode::past_end) break;  // not on disk yet
            ASSERT_EQ(result.code, ReadCode::ok) << result.message;
            ASSERT_EQ(result.first, Index{next});
            expect_entries(result);
            next = raw(result.last) + 1;
        }
        if (model.acked == model.writes.back().id) {
            EXPECT_EQ(next, model.log().size() + 1);
        }
    }
    void expect_entries(const ReadResult& result) {
        EXPECT_EQ(result.before, model.at(raw(result.first) - 1));
        std::vector<std::byte> expected;
        for (uint64_t i = raw(result.first); i <= raw(result.last); ++i) {
            const auto& bytes = model.entries.at(model.at(i).chain);
            expected.insert(expected.end(), bytes.begin(), bytes.end());
        }
        ASSERT_EQ(expected.size(), result.entries.size());
        EXPECT_EQ(std::memcmp(expected.data(), result.entries.data(), expected.size()), 0);
    }
    ReadResult read(const ReadRequest& request) {
        wal->read(request, 5);
        for (;;) {
            if (auto result = wal->take_read_result()) {
                EXPECT_EQ(result->cookie, 5u);
                return std::move(*result);
            }
            if (!world->step()) return {};
        }
    }

    /// Requests a write of `count` new entries in term `hard.term` after entry `keep`.
    WriteId write(uint64_t keep, uint64_t count, HardState hard, uint64_t body_max = 300) {
        LogPoint before = model.at(keep);
        std::vector<LogPoint> log(model.log().begin(), model.log().begin() + static_cast<long>(keep));
        std::vector<Slice> slices;
        LogPoint at = before;
        std::vector<std::byte> run;
        for (uint64_t i = 0; i < count; ++i) {
            std::vector<std::byte> entry = make_entry(at, hard.term, body_max);
            if (random_.chance(0.2) && !run.empty()) {  // more than one chunk
                slices.push_back(Slice::copy_of(run));
                run.clear();
            }
            run.insert(run.end(), entry.begin(), entry.end());
            model.entries[at.chain] = std::move(entry);
            log.push_back(at);
        }
        if (!run.empty()) slices.push_back(Slice::copy_of(run));
        WriteRequest request{WriteId{++next_id_}, hard, before, at.index, slices};
        model.writes.push_back({request.id, hard, Index{keep}, std::move(log)});
        world->machine().run([&] { wal->write(request); });
        poll_durable();
        return request.id;
    }
    /// Returns a snapshot point after entries that this log never contained.
    LogPoint snapshot_point(uint64_t index, Term term) {
        return {Index{index}, term, random_.next(), Lsn{index + 1}, LogTime{1'700'000'000'000 + index}};
    }
    /// Records the installation of a snapshot at `base` in the options and in the model.
    void install(const LogPoint& base) {
        options.base = base;
        std::vector<LogPoint> log(raw(base.index), base);
        for (ModelWrite& requested : model.writes) requested.log = log, requested.keep = base.index;
    }
    /// Installs a snapshot at `base` and resets the log to it. Returns the write that makes the reset
    /// durable.
    WriteId reset(const LogPoint& base, HardState hard) {
        install(base);
        world->machine().run([&] { wal->reset(base); });
        return write(raw(base.index), 0, hard);
    }
    /// Appends one batch of one record.
    WriteId append_record(std::string_view record) {
        std::vector<std::byte> body(body_bytes_for(1, record.size()));
        const ByteView view = as_bytes(record);
        encode_body({&view, 1}, body);
        LogPoint before = model.end(), at = before;
        std::vector<std::byte> entry =
            encode_entry(make_batch_header(1, body), body, at, model.writes.back().hard.term);
        Slice bytes = Slice::copy_of(entry);
        model.entries[at.chain] = std::move(entry);
        std::vector<LogPoint> log = model.log();
        log.push_back(at);
        WriteRequest request{WriteId{++next_id_}, model.writes.back().hard, before, at.index, {&bytes, 1}};
        model.writes.push_back({request.id, request.hard_state, before.index, std::move(log)});
        world->machine().run([&] { wal->write(request); });
        poll_durable();
        return request.id;
    }
    /// Skips `count` write IDs, so that they do not collide with the IDs in a copied model.
    void skip_ids(uint64_t count) { next_id_ += count; }
    WriteId append(uint64_t count, uint64_t body_max = 300) {
        return write(model.log().size(), count, model.writes.back().hard, body_max);
    }
    std::vector<std::byte> make_entry(LogPoint& at, Term term, uint64_t body_max) {
        EntryHeader header{};
        std::vector<std::byte> body;
        if (random_.chance(0.1)) {
            header.kind = random_.chance(0.5) ? EntryKind::noop : EntryKind::membership;
            body.resize(header.kind == EntryKind::noop ? 0 : random_.below(60));
            for (std::byte& b : body) b = std::byte(random_.next());
            header.body_bytes = static_cast<uint32_t>(body.size());
            header.body_checksum = checksum(body);
        } else {
            std::string record(random_.below(body_max + 1), 'x');
            for (char& c : record) c = static_cast<char>(random_.next());
            std::vector<ByteView> records{as_bytes(record)};
            if (random_.chance(0.3)) records.push_back(as_bytes("second"));
            body.resize(body_bytes_for(records.size(), record.size() + (records.size() == 2 ? 6 : 0)));
            encode_body(records, body);
            header = make_batch_header(static_cast<uint32_t>(records.size()), body);
        }
        return encode_entry(header, body, at, term);
    }
    std::vector<std::byte> encode_entry(EntryHeader header, ByteView body, LogPoint& at, Term term) {
        finalize_header(header, at, term, at.timestamp_ms + random_.below(3));
        at = point_after(header);
        std::vector<std::byte> bytes(sizeof header);
        std::memcpy(bytes.data(), &header, sizeof header);
        bytes.insert(bytes.end(), body.begin(), body.end());
        return bytes;
    }

    void on_event(io::Event& event) {
        if (auto* done = std::get_if<io::Completed>(&event.payload)) {
            if (done->job)
                done->job->on_done();
            else
                wal->on_completion(*done);
            poll_durable();
        }
        if (std::holds_alternative<io::Wakeup>(event.payload)) wal->tick(world->io().clock.now());
        arm_timer();
    }
    void arm_timer() {
        if (wal != nullptr && wal->deadline() != kNever) world->io().clock.wake_at(wal->deadline());
    }
    void poll_durable() {
        // The first write after a restart can make progress before any ID is durable.
        if (auto id = wal->take_durable(); id && *id != WriteId{}) {
            EXPECT_GE(*id, model.acked);
            model.acked = *id;
        }
    }
    /// Runs until write `id` is durable. Returns false if the process exits or `limit` passes first.
    bool run_until_durable(WriteId id, Duration limit = seconds(10)) {
        arm_timer();
        Instant until = world->kernel().now() + limit;
        while (model.acked < id && world->kernel().now() <= until)
            if (!world->step()) return false;
        return model.acked >= id;
    }
    void run_until_idle() {
        arm_timer();
        world->run_until_idle(seconds(5));
    }
    uint64_t term() const { return raw(model.writes.back().hard.term); }

    sim::SimStorage storage;
    Options options;
    Duration create_time = milliseconds(2);  // the time to create a segment
    std::unique_ptr<sim::SimWorld> world;
    RecoveryResult recovered;
    std::unique_ptr<Wal> wal;
    Error open_error;
    WalModel model;

private:
    Random random_;
    uint64_t next_id_ = 0;
};

}  // namespace raftd::wal
