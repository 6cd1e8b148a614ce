// Reports what `raftctl append` has achieved: prints the result of each batch as it arrives, and finally the most
// serious problem of the whole command, with a hint that continues it without duplicates.
#pragma once

#include "cli/cluster/connect.h"
#include "cli/records/append_flags.h"
#include "cli/records/atomic_input.h"
#include "cli/records/named_producer.h"

namespace raftd::cli {
/// Returns the end of an argument of --resolve, which names the cluster and a named producer's `epoch`, unless it is 0.
/// Is defined in cli/commands/append_resolve.cpp.
std::string session_suffix(const client::Admin& admin, uint32_t epoch);

class AppendOutcomes {
public:
    /// `scope` is that of --topic. Like the other arguments, it must outlive this object.
    AppendOutcomes(const Context& context, const AppendFlags& options, ClusterConnection& connection,
                   const NamedProducer& producer, const Scope& scope)
        : context_(context),
          options_(options),
          client_(connection.client),
          admin_(connection.admin),
          named_producer_(producer),
          scope_(scope) {}

    /// Declares that the only batch is the atomic append of `input`, which must outlive this object, to `topics`.
    void set_atomic(const AtomicInput& input, std::vector<Scope> topics);
    /// Takes and prints the results that the client has.
    void collect();
    /// Prints a progress line if one is due. `input_bytes` is 0 if the size of the input is unknown.
    void report_progress(uint64_t bytes_read, uint64_t input_bytes);

    /// Records a failure after which nothing more may be sent. Only the first one is kept.
    void on_failure(Error failure);
    /// Records that the condition of the flags is false, because its scope has the next position `observed`.
    void on_false_condition(Position observed);
    /// Records an input error. The command appends the preceding records and then fails with this error. If the error
    /// concerns one record, `record_number` is its number in the input.
    void on_input_error(Error failure, uint64_t record_number = 0);
    bool has_failed() const { return failure_.has_value(); }
    bool has_input_error() const { return input_error_.has_value(); }

    /// Settles the remaining batches, reports the outcome of the whole command, and returns its exit code.
    ExitCode finish();

private:
    void on_failed(const AppendResult& result);
    void on_committed(const AppendResult& result);
    std::string result_to_json_line(const client::AppendReceipt& result) const;
    bool has_key_conditions() const { return atomic_ != nullptr && atomic_->has_key_conditions(); }
    std::string describe_committed() const;
    Position last_number() const { return scope_.position_of(last_, last_position_); }
    ExitCode fail_unknown();
    ExitCode fail_input();
    void print_resume_hint();
    void print_summary_json();

    const Context& context_;
    const AppendFlags& options_;
    Client& client_;
    client::Admin& admin_;
    const NamedProducer& named_producer_;
    const Scope& scope_;
    const AtomicInput* atomic_ = nullptr;
    std::vector<Scope> atomic_topics_;
    std::string output_;
    bool is_repeated_ = false;    // an earlier append had the same --id
    bool output_failed_ = false;  // cannot print LSNs; appending continues anyway
    Instant last_progress_at_ = admin_.now();
    uint64_t committed_ = 0, batches_ = 0, producer_ = 0;
    Lsn first_{}, last_{};
    Position first_position_{}, last_position_{};
    uint64_t unknown_records_ = 0;
    BatchId first_unknown_, last_unknown_;  // have the sequence number 0 without a producer
    Position observed_{};                   // if the condition failed, the next position in its scope
    std::optional<Error> failure_, input_error_;
    uint64_t invalid_record_ = 0;  // the number of the record that caused `input_error_`, or 0
};

}  // namespace raftd::cli
