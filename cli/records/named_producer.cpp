#include "cli/records/named_producer.h"

#include "base/format.h"
#include "cli/framework/report.h"
#include "cli/records/input_files.h"
#include "cli/records/topic_scope.h"

namespace raftd::cli {
namespace {

/// Returns a command that shows the records of `batch`, which may be null.
std::string command_to_show(const client::BatchInfo* batch) {
    if (batch == nullptr || batch->first_lsn == Lsn{}) return "raftctl tail";
    return fmt::format("raftctl tail --from {} --count {} -o jsonl", batch->first_lsn, batch->count);
}

}  // namespace

Result<void> NamedProducer::open(const Scope& topic) {
    const auto info = client_.open_producer();
    if (!info) return explain_failure(info.error(), fmt::format("cannot open producer {}: ", options_.producer));

    // A job that is run again reads its file from the start. A pipe or an argument usually has new records instead.
    const bool is_new = info->records == 0 && !info->is_uncertain;
    is_resuming_ = options_.resume || (!is_new && std::ranges::any_of(options_.files, is_regular_input));
    // Resuming compares the input with all records of the producer, so it cannot continue a second input.
    can_resume_ = is_resuming_ || is_new;
    if (is_resuming_) return resume(*info, topic);

    if (info->records > 0)
        print_note(context_, fmt::format("producer {} has already appended {}; appending the entire input "
                                         "after the existing records (use --resume to skip those records)",
                                         options_.producer, format_count(info->records, "record")));
    return {};
}

/// Prepares to skip the records that the producer has already appended.
Result<void> NamedProducer::resume(const ProducerInfo& info, const Scope& topic) {
    // Skipping a wrong number of records would lose or duplicate some. The rest needs another name, because this one
    // would then count only the rest, and the next run would skip too few records.
    if (info.is_uncertain)
        return error(
            Errc::conflict,
            fmt::format("cannot resume: the cluster no longer knows how many records {} "
                        "has appended, because the producer was dropped or the cluster was "
                        "restored with --to; stop using this name, and pass the records that the log lacks to a new "
                        "producer on standard input, without --resume",
                        options_.producer),
            "raftctl tail");

    // The checksums of the latest batches will show whether this run has the same input.
    std::vector<client::BatchInfo> batches;
    if (info.records > 0) {
        if (topic.is_topic() && topic.id() == kNoTopic)
            return mismatch_error(explain_failure(no_topic_error(topic.name()), "cannot resume: "));
        TRY(remembered, admin_.last_batches());
        batches = std::move(remembered);
    }

    // An atomic append is compared as a whole, once the input is complete.
    if (options_.is_one_append()) {
        resumed_records_ = info.records;
        resumed_batches_ = std::move(batches);
        return {};
    }

    // --expect-lsn and --expect-position apply to the first record of the input. If an earlier run has appended
    // that record, they must not apply to the next one.
    has_met_condition_ = find_met_condition(info.records, batches, topic);
    skipper_ = ResumeSkipper(info.records, std::move(batches));
    print_note(context_, fmt::format("resuming {} at input {} {}", options_.producer,
                                     options_.has_plain_lines() ? "line" : "record", info.records + 1));
    if (skipper_.unchecked() > 0)
        print_note(context_, fmt::format("only the last {} of the {} skipped records can be compared with the input",
                                         info.records - skipper_.unchecked(), info.records));
    return {};
}

/// Returns true if an earlier run has met the condition, because one of the producer's batches starts at the
/// expected LSN or position. `batches` are the latest of them, newest first, and `records` counts all of them.
/// Older batches are assumed to match if their records fit between the expected number and the first known one.
bool NamedProducer::find_met_condition(uint64_t records, const std::vector<client::BatchInfo>& batches,
                                       const Scope& topic) {
    if (!options_.expected() || records == 0) return false;

    const Scope scope = options_.condition_scope(topic);
    const Position expected = *options_.expected()->number();
    Position first_known{};
    for (const client::BatchInfo& batch : batches) {
        const Position first = scope.position_of(batch.first_lsn, batch.first_position);
        if (first == expected) return true;
        // Stop at a batch whose start the cluster no longer knows.
        if (first == Position{}) break;
        first_known = first;
        records -= std::min<uint64_t>(records, batch.count);
    }

    // Without any known start, all that is certain is that the records precede the current end.
    if (first_known == Position{})
        if (const auto end = client_.locate(Location::end(), scope.as_partition())) first_known = *end;
    return records != 0 && expected < first_known && records <= first_known - expected;
}

std::optional<std::string> NamedProducer::resume_command() const {
    if (!can_resume_) return std::nullopt;
    // A regular file needs no --resume, which would hold back a last line without a newline.
    const bool needs_flag = !is_resuming_ && std::ranges::none_of(options_.files, is_regular_input);
    return needs_flag ? command_line_with_flag(context_, {"--resume"}) : command_line(context_);
}

Result<void> NamedProducer::skip(const DecodedRecord& record, const Scope& topic) {
    const Result<void> matched = skipper_.skip(record.data, record.metadata, topic);
    if (!matched) return mismatch_error(matched.error());
    return {};
}

Result<void> NamedProducer::check_idle_input(Duration idle) {
    if (!is_skipping()) return {};
    // The first record may take any time, because a program such as sort(1) starts its output late.
    if (skipper_.skipped() > 0 && idle > context_.timeout)
        return mismatch_error(
            error(Errc::bad_input, "--timeout expired while waiting for more input after " + describe_shortfall()));

    // Repeat the warning once a minute.
    if (admin_.now() < next_warning_at_) return {};
    next_warning_at_ = admin_.now() + seconds(60);
    print_warning(context_, "--resume is still skipping records: so far the input has only " + describe_shortfall());
    return {};
}

Result<void> NamedProducer::check_end_of_input() const {
    if (!is_skipping()) return {};
    return mismatch_error(error(
        Errc::bad_input,
        fmt::format("the input ends after {}; it does not match the input of the previous run", describe_shortfall())));
}

Result<void> NamedProducer::compare_atomic(AtomicInput& input) {
    TRY(is_same, input.was_appended(client_, resumed_records_, resumed_batches_));
    if (is_same) {
        print_note(context_, options_.producer + " has already appended this input");
        return {};
    }

    return error(Errc::bad_input,
                 fmt::format("{} has already appended {}, which are not exactly this input, or whose topic was "
                             "recreated since; a new input needs a new producer",
                             options_.producer, format_count(resumed_records_, "record")),
                 command_to_show(resumed_batches_.empty() ? nullptr : &resumed_batches_.front()));
}

/// Completes the error for an input that differs from the earlier one. No record has been appended yet.
Error NamedProducer::mismatch_error(Error failure) const {
    // Without --resume, the producer would count both inputs, and could never resume either.
    failure.message +=
        "; a new input, such as a rotated file, needs a new producer; of a changed input, pass that "
        "producer only the records that the log lacks";
    failure.hint = command_to_show(skipper_.next_batch());
    return failure;
}

}  // namespace raftd::cli
