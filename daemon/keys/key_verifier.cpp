#include "daemon/keys/key_verifier.h"

#include "base/check.h"

namespace raftd::daemon {

/// A background job for kKeyQueue that verifies one group of a run, or its footer after the last group.
struct KeyVerifier::GroupJob {
    snapshot::SharedKeyRun source;
    uint64_t group;
    snapshot::KeyRowSum sum;
    Result<void> result{};

    void run(io::Files& files) noexcept { result = verify(files); }
    Result<void> verify(io::Files& files) {
        if (group < source->fences.size()) return snapshot::KeyRunReader(files, *source).verify_group(group, sum);
        const std::string dir = source->path.substr(0, source->path.rfind('/'));
        const Result<snapshot::SharedKeyRun> reopened = snapshot::open_key_run(files, dir, source->name());
        return reopened ? Result<void>() : Result<void>(reopened.error());
    }
};

void KeyVerifier::begin(uint64_t run, Lsn from) {
    CHECK(!is_running());
    run_ = run;
    steps_ = 0;
    corruptions_.clear();
    for (const SharedKeyPart& part : index_.ranges().parts())
        if (part->run && part->info.end.lsn_next > from) parts_.push_back(part);
    if (is_running()) read_group(0, {});
}

void KeyVerifier::read_group(uint64_t group, const snapshot::KeyRowSum& sum) {
    ++steps_;
    auto job = std::make_unique<GroupJob>(GroupJob{parts_.back()->run, group, sum});
    context_.world.worker.submit(kKeyQueue, std::move(job), [this](std::unique_ptr<GroupJob> done) {
        const KeyPart& part = *parts_.back();
        if (!done->result) {
            const Error& error = done->result.error();
            return finish_part(error.code == Errc::damaged ? error.message : "");
        }
        if (done->group < part.run->fences.size()) return read_group(done->group + 1, done->sum);
        if (done->sum != part.run->rows) return finish_part("the rows do not match the run's footer");

        if (part.is_stale(index_.kept_files())) return finish_part({});
        scan(part.info.before, {});
    });
}

/// Adds the rows of the entries after `before` to `sum`, and compares the total with the run.
void KeyVerifier::scan(const LogPoint& before, const snapshot::KeyRowSum& sum) {
    ++steps_;
    auto on_done = [this, sum](KeyScan::Outcome& outcome) {
        // The scrubber reports an unreadable log.
        const KeyPart& part = *parts_.back();
        if (!outcome.error.empty() || outcome.have_files_changed) return finish_part({});

        const snapshot::KeyRowSum total{sum.count + outcome.rows->sum().count, sum.sum + outcome.rows->sum().sum};
        if (outcome.range.last() < part.info.last()) return scan(outcome.range.end, total);
        finish_part(total == part.run->rows ? "" : "the rows do not match the records of the log");
    };
    const LogRange rest{before, parts_.back()->info.end};
    scan_ = std::make_shared<KeyScan>(context_, reader_, index_, rest, std::move(on_done));
    scan_->start();
}

void KeyVerifier::finish_part(const std::string& problem) {
    // A run that was replaced in the meantime may have been removed.
    const SharedKeyPart part = parts_.back();
    if (!problem.empty() && index_.ranges().contains(part)) {
        corruptions_.push_back({context_.relative_path(part->run->path), problem, part->range()});
        index_.drop_corrupt(part, problem);
    }

    scan_.reset();
    parts_.pop_back();
    if (is_running()) read_group(0, {});
}

}  // namespace raftd::daemon
