// The named producer of `raftctl append`: opens it, decides whether the command resumes, and then compares the start of
// the input with what the producer has appended. resume_skipper.h does the comparison for input that is not atomic.
#pragma once

#include "cli/cluster/connect.h"
#include "cli/records/append_flags.h"
#include "cli/records/atomic_input.h"
#include "cli/records/resume_skipper.h"

namespace raftd::cli {

/// Until open() is called, behaves like a producer that has nothing to skip and cannot resume. If the input differs
/// from the earlier one, no error suggests an append, because the two may still have records in common.
class NamedProducer {
public:
    NamedProducer(const Context& context, const AppendFlags& options, ClusterConnection& connection)
        : context_(context), options_(options), client_(connection.client), admin_(connection.admin) {}

    /// Opens the producer of --producer, which fences its previous owner. `topic` is the scope of --topic, and has no
    /// ID if the topic is missing.
    Result<void> open(const Scope& topic);
    /// Returns true if an earlier run has met the condition of --expect-lsn or --expect-position.
    bool has_met_condition() const { return has_met_condition_; }
    /// Returns the command that would continue this run, if there is one.
    std::optional<std::string> resume_command() const;

    /// Returns true if the next record of the input is already in the log, and must be passed to skip().
    bool is_skipping() const { return skipper_.remaining() > 0; }
    /// Compares `record`, which belongs to `topic`, with what the producer has appended.
    Result<void> skip(const DecodedRecord& record, const Scope& topic);
    /// Warns while there is no input to skip, and fails once the input has been `idle` for --timeout.
    Result<void> check_idle_input(Duration idle);
    /// Fails if the input, which has ended, had fewer records than the producer has appended.
    Result<void> check_end_of_input() const;

    /// Returns true if an earlier run has appended the input of --atomic, or another input.
    bool has_atomic_append() const { return resumed_records_ != 0; }
    /// Fails unless the producer has appended exactly `input`. Appending only the rest of a longer input would not be
    /// atomic.
    Result<void> compare_atomic(AtomicInput& input);

private:
    Result<void> resume(const ProducerInfo& info, const Scope& topic);
    bool find_met_condition(uint64_t records, const std::vector<client::BatchInfo>& batches, const Scope& topic);
    std::string describe_shortfall() const { return skipper_.describe_shortfall(options_.producer); }
    Error mismatch_error(Error failure) const;

    const Context& context_;
    const AppendFlags& options_;
    Client& client_;
    client::Admin& admin_;
    bool is_resuming_ = false, can_resume_ = false, has_met_condition_ = false;
    ResumeSkipper skipper_;
    uint64_t resumed_records_ = 0;  // with --atomic, what the producer has appended
    std::vector<client::BatchInfo> resumed_batches_;
    Instant next_warning_at_ = admin_.now() + seconds(1);
};

}  // namespace raftd::cli
