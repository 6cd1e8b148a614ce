// `raftctl append` appends records from arguments, files or standard input, in order, and prints their LSNs
// or positions as they are committed. It uses an idempotent producer, so a batch that is resent after a lost connection
// is committed only once. If the outcome of a batch is still unknown, `--resolve` looks it up later.
// With `--atomic`, it reads the entire input first, and sends it as one append.
#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <map>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/flags.h"
#include "cli/records/atomic_input.h"
#include "cli/records/batcher.h"
#include "cli/records/input_files.h"
#include "cli/records/resume_skipper.h"
#include "cli/records/topic_scope.h"
#include "view/records.h"

namespace raftd::cli {
// append_resolve.cpp
Result<Report> append_resolve(const Context& context, const std::string& argument);
/// Returns the end of an argument of --resolve, which names the cluster and a named producer's `epoch`, unless it is 0.
std::string session_suffix(const client::Admin& admin, uint32_t epoch);

namespace {

struct InputFormat {
    Framing framing = Framing::lines;
    bool is_json = false;
    bool operator==(const InputFormat&) const = default;
};

struct AppendFlags {
    std::vector<std::string> records;  // if empty, read `files` or standard input
    bool use_stdin = false;            // `-`: standard input
    std::vector<std::string> files;    // --file
    InputFormat format;                // --format
    uint32_t batch = 0;                // --batch: maximum records per batch; 0 means one batch per read
    Duration linger{};                 // --linger: how long a partial batch waits for more records
    uint32_t in_flight = 1024;         // --in-flight: maximum unacknowledged batches
    std::string producer;              // --producer; if empty, use a temporary producer
    bool resume = false;               // --resume: skip the records that were already appended
    bool no_producer = false;          // --no-producer
    Lsn expect_lsn{};                  // --expect-lsn: required LSN of the first record
    std::string topic;                 // --topic
    TopicId topic_id = kNoTopic;       // --topic-id
    bool ignore_topics = false;        // --ignore-topics
    Position expect_position{};        // --expect-position: required position of the first record
    bool atomic = false;               // --atomic
    std::vector<std::string> expect;   // --expect TOPIC=POSITION
    std::string resolve;               // --resolve PRODUCER:SEQUENCE
    MetadataFlags metadata;

    /// Returns the condition on the first record, if there is one.
    std::optional<Location> expected() const {
        if (expect_position != Position{}) return expect_position;
        return client::unless_zero(expect_lsn);
    }
    bool operator==(const AppendFlags&) const = default;
};

constexpr size_t kInputBufferBytes = 256u << 10;
constexpr uint64_t kSummaryRecordsMin = 1000;  // smaller runs print no summary; the LSNs suffice
constexpr Duration kAppendProgressInterval = seconds(1);
/// Once standard output has been closed, the command fails after the input has been idle this long.
constexpr Duration kClosedOutputIdleTimeout = seconds(1);

/// The range of a producer's sequence numbers whose outcome is unknown.
struct InDoubtRange {
    uint64_t records = 0, producer = 0, first = 0, last = 0;
    void add(uint64_t count, uint64_t producer_id, uint64_t from, uint64_t to) {
        records += count;
        // Without a producer, a batch has no sequence number.
        if (from == 0) return;
        producer = producer_id;
        first = first == 0 ? from : std::min(first, from);
        last = std::max(last, to);
    }
};

/// Returns the size limit for a record as it appears in the input. JSON takes up to six characters for a byte.
uint64_t input_record_bytes_max(const AppendFlags& options, const client::Limits& limits) {
    return options.metadata.has_inline_keys() ? 6 * std::max(limits.batch_bytes_max, limits.record_bytes_max)
                                              : limits.record_bytes_max;
}

/// Returns a command that shows the records that made a condition fail. Suggesting the append with the current value
/// instead would bypass the condition.
std::string command_to_show_conflict(const ExpectedPosition& condition, Position observed) {
    const std::string tail = "raftctl tail" + topic_flag(condition.topic);
    return observed > condition.position ? fmt::format("{} --from {}", tail, condition.position) : tail + " -n 1";
}

/// Returns the names and IDs of the topics of an atomic append.
Json topics_to_json(const std::vector<Scope>& topics) {
    Json array = Json::array();
    for (const Scope& topic : topics) array.add(Json::object().add("name", topic.name()).add("id", topic.id()));
    return array;
}

class AppendCommand {
public:
    /// `bytes` is the total size of the input, or 0 if unknown. `atomic` has the conditions of the flags, and is set if
    /// and only if the append is atomic.
    AppendCommand(const Context& context, const AppendFlags& options, ClusterConnection& connection, uint64_t bytes,
                  std::optional<AtomicInput> atomic)
        : context_(context),
          options_(options),
          client_(connection.client),
          admin_(connection.admin),
          limits_(admin_.cluster().limits),
          splitter_(options.format.framing, input_record_bytes_max(options, limits_)),
          decoder_(options.metadata,
                   {options.topic, options.ignore_topics, options.expected() && !options.atomic, "--ignore-topics"}),
          batcher_(connection, {options.batch, options.linger, {.expected = options.expected()}}),
          atomic_(std::move(atomic)),
          input_bytes_(bytes) {
        scope_ = named_scope(options.topic);
    }

    Result<ExitCode> run() {
        // Look up the topic first, so that a mistake neither waits for input nor fences another producer.
        TRY_VOID(find_topic());
        if (!options_.producer.empty()) TRY_VOID(open_producer());

        if (!options_.records.empty())
            append_arguments();
        else if (options_.files.empty())
            append_stream(STDIN_FILENO, "-");
        else
            for (const std::string& file : options_.files) append_file(file);

        const bool has_read_all_input = !should_stop() && !input_error_;
        // With --resume, the input must have at least as many records as the producer has already appended.
        if (skipper_.remaining() > 0 && has_read_all_input)
            on_input_mismatch(error(
                Errc::bad_input, fmt::format("the input ends after {}; it does not match the input of the previous run",
                                             describe_shortfall())));

        // Send the last partial batch, and wait for the outcome of every batch.
        if (atomic_ && has_read_all_input) submit_atomic();
        flush_batch();
        while (!is_interrupted() && client_.pending_appends() > 0) poll_once(-1);
        return finish();
    }

private:
    bool should_stop() const { return failure_ || is_interrupted(); }

    /// Sends the complete input of --atomic, unless --resume finds that an earlier run has appended it.
    void submit_atomic() {
        atomic_->pin(scope_);
        if (resumed_records_ != 0) return compare_atomic();
        if (atomic_->empty()) return;

        Result<client::EncodedBatch> batch = atomic_->prepare(context_, client_);
        if (!batch && !is_interrupted()) failure_ = batch.error();
        if (!batch || is_interrupted()) return;

        // With a single topic, the request is an ordinary one.
        for (const client::AtomicTopic& topic : batch->topics) atomic_topics_.emplace_back(topic.name, topic.id);
        if (!batch->topic.empty()) atomic_topics_.emplace_back(batch->topic, batch->topic_id);
        for (const Scope& topic : atomic_topics_)
            if (topic.name() == scope_.name()) scope_ = topic;
        admin_.submit(std::move(*batch));  // An empty window has room for any batch.
    }

    /// Fails the command unless the producer has appended exactly the input of --atomic. Appending only the rest of a
    /// longer input would not be atomic.
    void compare_atomic() {
        const Result<bool> is_same = atomic_->was_appended(client_, resumed_records_, resumed_batches_);
        if (!is_same) failure_ = is_same.error();
        if (!is_same) return;
        if (*is_same) return print_note(context_, options_.producer + " has already appended this input");

        // The append may be committed nevertheless, so the hint must not repeat it under another name.
        failure_ = error(Errc::bad_input,
                         fmt::format("{} has already appended {}, which are not exactly this input, or whose topic was "
                                     "recreated since; a new input needs a new producer",
                                     options_.producer, format_count(resumed_records_, "record")));
        if (resumed_batches_.empty() || resumed_batches_.front().first_lsn == Lsn{}) return;
        const client::BatchInfo& latest = resumed_batches_.front();
        failure_->hint = fmt::format("raftctl tail --from {} --count {} -o jsonl", latest.first_lsn, latest.count);
    }

    /// Returns the scope in which the expected position counts.
    Scope condition_scope() const { return options_.expect_position != Position{} ? scope_ : Scope(); }

    const char* input_unit() const {
        return options_.records.empty() && options_.format.framing == Framing::lines ? "line" : "record";
    }

    bool is_topic_missing() const { return scope_.is_topic() && scope_.id() == kNoTopic; }

    /// Looks up the topic of --topic. It may be missing if the first record can create it.
    Result<void> find_topic() {
        // The session refuses the bare name of a partitioned topic once a record has a key.
        const Result<Scope> found = find_scope(client_, scope_.as_partition().text(), options_.topic_id);
        // A new topic starts at position 1 and gets a new ID, so it cannot meet a condition that expects anything else.
        const bool may_create = options_.expect_position <= Position{1} && options_.topic_id == kNoTopic;
        if (!found && found.error().reason == Reason::no_topic && may_create) return {};
        if (!found) return explain_failure(found.error(), "nothing was appended: ");

        scope_ = named_scope(options_.topic, found->id());
        if (scope_.id() != kNoTopic) topic_ids_[scope_.text()] = scope_.id();
        return {};
    }

    /// Returns the ID that the topic `name` had when the command first used it, or kNoTopic for an empty name.
    Result<TopicId> find_topic_id(std::string_view name) {
        if (name.empty()) return kNoTopic;
        if (const auto known = topic_ids_.find(name); known != topic_ids_.end()) return known->second;

        TRY(topic, client_.topic(name));
        topic_ids_[std::string(name)] = topic.id;
        return topic.id;
    }

    /// Sends the following records to the topic `name`, or sets `failure_`. Creates a missing topic, so this happens
    /// only once there is a record to append.
    void switch_topic(const std::string& name) {
        // A batch belongs to one topic.
        flush_batch();
        if (should_stop()) return;

        if (!name.empty() && !topic_ids_.contains(name)) {
            const auto topics = client_.create_topics({name});
            if (!topics && !is_interrupted()) failure_ = topics.error();
            if (!topics) return;
            topic_ids_[name] = topics->front().id;
            if (topics->front().is_new) print_note(context_, "created topic " + name);
        }

        const Scope topic = name.empty() ? Scope() : Scope(name, topic_ids_.at(name));
        if (scope_.is_topic()) scope_ = topic;
        batcher_.set_topic(topic);
    }

    /// Opens the named producer and reports how much it has appended.
    Result<void> open_producer() {
        const auto info = client_.open_producer();
        if (!info) return explain_failure(info.error(), fmt::format("cannot open producer {}: ", options_.producer));
        epoch_ = info->epoch;

        // --resume compares the input with all records of the producer, so it cannot continue a second input.
        can_resume_ = options_.resume || (info->records == 0 && !info->is_uncertain);
        if (options_.resume) return resume(*info);

        // Reusing a producer without --resume is allowed, but appends duplicates if the input is the same.
        if (info->records > 0)
            print_note(context_, fmt::format("producer {} has already appended {}; appending the entire input "
                                             "after the existing records (use --resume to skip those records)",
                                             options_.producer, format_count(info->records, "record")));
        return {};
    }

    /// Prepares to skip the records that the producer has already appended.
    Result<void> resume(const ProducerInfo& info) {
        // Skipping a wrong number of records would lose or duplicate some.
        if (info.is_uncertain)
            return error(Errc::conflict,
                         fmt::format("cannot resume: the cluster no longer knows how many records {} "
                                     "has appended, because the producer was dropped or the cluster was "
                                     "restored with --to; omit --resume to append the entire input",
                                     options_.producer),
                         "raftctl tail");

        // The checksums of the latest batches will show whether this run has the same input.
        std::vector<client::BatchInfo> batches;
        if (info.records > 0) {
            if (is_topic_missing()) return explain_failure(no_topic_error(scope_.name()), "cannot resume: ");
            TRY(remembered, admin_.last_batches());
            batches = std::move(remembered);
        }

        // An atomic append is compared as a whole, once the input is complete.
        if (atomic_) {
            resumed_records_ = info.records;
            resumed_batches_ = std::move(batches);
            return {};
        }

        // --expect-lsn and --expect-position apply to the first record of the input. If an earlier run has appended
        // that record, they must not apply to the next one.
        if (has_met_condition(info.records, batches)) batcher_.clear_condition();
        skipper_ = ResumeSkipper(info.records, std::move(batches));
        print_note(context_,
                   fmt::format("resuming {} at input {} {}", options_.producer, input_unit(), info.records + 1));
        return {};
    }

    /// Returns true if an earlier run has met the condition, because one of the producer's batches starts at the
    /// expected LSN or position. `batches` are the latest of them, newest first, and `records` counts all of them.
    /// Older batches are assumed to match if their records fit between the expected number and the first known one.
    bool has_met_condition(uint64_t records, const std::vector<client::BatchInfo>& batches) {
        if (!options_.expected() || records == 0) return false;

        const Scope scope = condition_scope();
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

    /// Waits for results, window capacity or input. Returns true if `input_fd` is readable.
    bool poll_once(int input_fd) {
        bool input_ready = false;
        // Input is read only while another batch may be sent, so a slow cluster slows down the writer of the input.
        bool has_capacity = !should_stop() && client_.pending_appends() < options_.in_flight;

        collect_results();
        wait_for_activity(client_, has_capacity ? input_fd : -1, input_ready, output_closed_);
        collect_results();

        report_progress();
        // Send a batch whose --linger time has passed, even if no more input arrives.
        if (!should_stop() && !batcher_.can_linger()) batcher_.flush();
        return input_ready && !should_stop();
    }

    /// Prints a progress line, unless the LSNs are already going to the terminal.
    void report_progress() {
        const bool shows_lsns = context_.output == Output::text && ::isatty(STDOUT_FILENO) == 1;
        const bool is_due = committed_ != 0 && admin_.now() >= last_progress_at_ + kAppendProgressInterval;
        if (!is_due || !is_progress_enabled(context_) || shows_lsns) return;

        last_progress_at_ = admin_.now();
        print_progress(
            context_,
            format_count(committed_, "record") + " appended" +
                (input_bytes_ == 0 ? "" : fmt::format(", {}% of the input read", bytes_read_ * 100 / input_bytes_)));
    }

    void flush_batch() {
        // The flush fails while the send window is full, and results make room.
        while (!should_stop() && !batcher_.flush()) poll_once(-1);
    }

    void collect_results() {
        for (const AppendResult& result : client_.poll({})) {
            if (result)
                on_committed(result);
            else
                on_failed(result);
        }

        // JSON lines are built from the receipts, which have more details than the results.
        if (context_.output == Output::jsonl)
            for (const client::AppendReceipt& receipt : admin_.last_receipts())
                if (receipt.outcome == Outcome::committed) output_ += result_to_json_line(receipt);

        // A failure to print does not stop the appends. finish() reports it, unless the reader has closed the pipe.
        if (!output_.empty() && !output_failed_ && !write_stdout(output_)) output_failed_ = true;
        output_.clear();
    }

    void on_failed(const AppendResult& result) {
        const BatchId id = result.id.value_or(BatchId{});
        if (result.outcome == Outcome::unknown) in_doubt_.add(result.count, id.producer, id.sequence, id.sequence);
        // A failed condition reports where the log or the topic actually ends.
        if (result.next_lsn) observed_ = as_position(*result.next_lsn);
        if (result.next_position) observed_ = *result.next_position;

        // Keep the first failure, because it makes the client refuse the later batches. An unknown outcome takes
        // precedence, because the user must not assume that nothing was appended.
        const bool is_worse = result.outcome == Outcome::unknown && (!failure_ || failure_->code != Errc::unknown);
        if (!failure_ || is_worse) failure_ = result.error;

        // Any topic of an atomic append may have the failed condition, so the message always names it.
        if (!atomic_ || !result.next_position) return;
        const std::string name = result.refused_topic.value_or("");
        const ExpectedPosition condition{name, atomic_->expected_position(name)};
        failure_->message =
            fmt::format("the next position of topic {} is {}, not {}", name, observed_, condition.position);
        failure_->hint = command_to_show_conflict(condition, observed_);
    }

    /// The result has no LSN and no position if the cluster has forgotten them.
    void on_committed(const AppendResult& result) {
        const Lsn lsn = result.first_lsn.value_or(Lsn{});
        const Position position = result.first_position.value_or(Position{});
        if (first_ == Lsn{}) first_ = lsn;
        if (result.first_lsn) last_ = lsn + (result.count - 1);
        if (first_position_ == Position{}) first_position_ = position;
        if (result.first_position) last_position_ = position + result.count - 1;
        committed_ += result.count;
        ++batches_;
        producer_ = result.id ? result.id->producer : 0;

        // Text output has one line for each record: its LSN or position, or `?` if that is unknown.
        if (context_.output != Output::text) return;
        const Position first = scope_.position_of(lsn, position);
        for (uint64_t i = 0; i < result.count; ++i)
            output_ += (first != Position{} ? std::to_string(raw(first + i)) : std::string("?")) + "\n";
    }

    std::string result_to_json_line(const client::AppendReceipt& result) const {
        auto if_known = [&result](uint64_t value) {
            return result.first_lsn == Lsn{} ? std::nullopt : std::optional(value);
        };
        Json line = Json::object()
                        .add("lsn", if_known(raw(result.first_lsn)))
                        .add("count", result.count)
                        .add("term", if_known(raw(result.term)))
                        .add("timestamp_ms", if_known(result.timestamp_ms));

        if (scope_.is_topic()) line.add("topic", scope_.name()).add("position", null_if_empty(result.first_position));
        if (atomic_) line.add("topics", topics_to_json(atomic_topics_));
        if (result.producer != 0)
            line.add("producer", result.producer).add("sequence", result.sequence).add("repeated", result.is_duplicate);
        return line.to_line();
    }

    void append_arguments() {
        // All arguments are checked before the first is added, so one that is too large appends nothing.
        std::vector<ByteView> records;
        for (const std::string& text : options_.records) {
            if (text.size() > limits_.record_bytes_max) {
                on_input_error(
                    error(Errc::bad_input, fmt::format("argument {} is too large: {} bytes, but the limit is {}",
                                                       records.size() + 1, text.size(), limits_.record_bytes_max)));
                return;
            }
            records.push_back(as_bytes(text));
        }

        add_records(records);
    }

    void append_file(const std::string& path) {
        if (should_stop() || input_error_) return;
        if (path == "-") return append_stream(STDIN_FILENO, "-");

        int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC);
        if (file < 0) return on_input_error(os_error(Errc::bad_input, "cannot read " + path, errno));
        append_stream(file, path);
        ::close(file);
    }

    /// `path` names `input_fd`, and is "-" for standard input.
    void append_stream(int input_fd, const std::string& path) {
        const std::string name = path == "-" ? "standard input" : path;
        std::string buffer(kInputBufferBytes, '\0');
        std::vector<ByteView> records;
        Instant last_activity = admin_.now();

        while (!should_stop() && !input_error_) {
            const bool ready = poll_once(input_fd);
            if (ready || client_.pending_appends() > 0) last_activity = admin_.now();
            // If standard output is closed, keep appending while there is input, but do not wait for input forever.
            if (output_closed_ && admin_.now() > last_activity + kClosedOutputIdleTimeout)
                return on_input_error(
                    error(Errc::closed,
                          fmt::format("stopped waiting for the rest of {}, because standard output was closed", name),
                          "to discard the output, redirect it to /dev/null"));
            if (!ready && skipper_.remaining() > 0) report_short_input(admin_.now() - last_activity);
            if (!ready) continue;

            ssize_t count = ::read(input_fd, buffer.data(), buffer.size());
            if (count < 0 && (errno == EINTR || errno == EAGAIN)) continue;
            if (count < 0) return on_input_error(os_error(Errc::bad_input, "cannot read " + name, errno));
            if (count == 0) return finish_stream(path);

            const std::string_view chunk(buffer.data(), static_cast<size_t>(count));
            if (const Result<void> whole = check_terminal_input(input_fd, chunk); !whole)
                return on_input_error(whole.error());

            // The records before a framing error are still appended.
            bytes_read_ += chunk.size();
            records.clear();
            const Result<void> split = splitter_.feed(as_bytes(chunk), records);
            add_records(records);
            if (!split) return on_input_error(split.error());
        }
    }

    /// Appends the record that the end of the input `path` terminates, if there is one.
    void finish_stream(const std::string& path) {
        std::vector<ByteView> records;
        if (const Result<void> split = splitter_.finish(records); !split) return on_input_error(split.error());

        // A file that is still growing can end inside a record. Once that part was committed, the finished input would
        // differ from the log, and no run could resume. A record that is only skipped does no harm.
        const bool lacks_delimiter = !records.empty() && options_.format.framing != Framing::raw;
        const bool is_only_compared = skipper_.remaining() != 0 || resumed_records_ != 0;
        if (lacks_delimiter && options_.resume && !is_only_compared)
            return on_input_error(unfinished_record_error(path, options_.format.framing));
        add_records(records);
    }

    std::string describe_shortfall() const { return skipper_.describe_shortfall(options_.producer); }

    /// Warns while --resume waits for input to skip, and fails once the input has been idle for --timeout.
    /// The first record may take any time, because a program such as sort(1) starts its output late.
    void report_short_input(Duration idle) {
        if (skipper_.skipped() > 0 && idle > context_.timeout)
            return on_input_mismatch(
                error(Errc::bad_input, "--timeout expired while waiting for more input after " + describe_shortfall()));

        // Repeat the warning once a minute.
        if (admin_.now() < next_warning_at_) return;
        next_warning_at_ = admin_.now() + seconds(60);
        print_warning(context_,
                      "--resume is still skipping records: so far the input has only " + describe_shortfall());
    }

    Result<std::optional<DecodedRecord>> decode(ByteView input) {
        ++input_records_;
        TRY(record, decoder_.decode(input));
        const bool is_condition = record && record->is_condition();
        if (is_condition && !atomic_) return error(Errc::bad_input, "a condition requires --atomic");
        if (is_condition && options_.ignore_topics)
            return error(Errc::bad_input, "a condition names a topic, so it cannot be used with --ignore-topics",
                         "use --expect TOPIC=POSITION instead");

        // The splitter's limit is higher if the input also has keys or JSON syntax, so check the decoded data too.
        if (!record || record->data.size() <= limits_.record_bytes_max) return record;
        return error(Errc::bad_input, Reason::too_large,
                     fmt::format("the data is too large: {} bytes, but the limit is {}", record->data.size(),
                                 limits_.record_bytes_max));
    }

    void add_records(const std::vector<ByteView>& records) {
        for (ByteView input : records) {
            const Result<std::optional<DecodedRecord>> decoded = decode(input);
            if (!decoded) {
                on_invalid_record(decoded.error());
                break;
            }
            // A JSON line that reports a gap has no record.
            if (!*decoded) continue;
            const DecodedRecord& record = **decoded;

            if (atomic_) {
                if (const Result<void> added = atomic_->add(record); !added) return on_invalid_record(added.error());
                continue;
            }

            // With --resume, the first records are already in the log and are only compared.
            if (skipper_.remaining() > 0) {
                skip_record(record);
                if (failure_) return;
                continue;
            }

            if (batcher_.is_full_for(record)) flush_batch();
            if (record.topic != batcher_.topic().text()) switch_topic(std::string(record.topic));
            if (should_stop()) return;
            batcher_.add(record);
        }

        // Without --linger, a batch does not wait for the next read.
        if (!batcher_.can_linger()) flush_batch();
    }

    /// Compares `record` with what the producer has appended, and sets `failure_` if they differ.
    void skip_record(const DecodedRecord& record) {
        const Result<TopicId> topic = find_topic_id(record.topic);
        if (!topic)
            failure_ = topic.error();
        else if (const auto matched =
                     skipper_.skip(record.data, record.metadata, named_scope(std::string(record.topic), *topic));
                 !matched)
            on_input_mismatch(matched.error());
    }

    /// Stops at the latest input record. A conditional append also discards the records that it has not sent, because
    /// a second attempt could not meet the same condition after them.
    void on_invalid_record(const Error& cause) {
        const Error failure = error(Errc::bad_input, cause.reason,
                                    fmt::format("{} {}: {}", input_unit(), input_records_, cause.message), cause.hint);
        if ((options_.expected() || atomic_) && !failure_)
            failure_ = failure;
        else
            on_input_error(failure);
    }

    /// Fails the command because --resume was given a different input. No record has been appended yet.
    void on_input_mismatch(Error failure) {
        // Without --resume, the producer would count both inputs, and could never resume either.
        failure.message += "; a new input, such as a rotated file, needs a new producer";

        // Suggest the same command with another producer name.
        Context renamed = context_;
        std::vector<std::string>& words = renamed.arguments;
        for (size_t i = 1; i < words.size() && words[i] != "--"; ++i) {  // the words after `--` are records
            const bool is_name = words[i - 1] == "--producer" && words[i] == options_.producer;
            if (is_name || words[i] == "--producer=" + options_.producer) words[i] += "-2";
        }
        failure.hint = command_line(renamed);
        failure_ = std::move(failure);
    }

    /// Records an input error. The command appends the preceding records and then fails with this error.
    void on_input_error(Error failure) {
        if (!input_error_) input_error_ = std::move(failure);
    }

    std::string describe_committed() const {
        if (committed_ == 0) return "nothing was appended";
        std::string text =
            std::to_string(committed_) + (committed_ == 1 ? " record was" : " records were") + " appended";
        return last_number() == Position{} ? text
                                           : fmt::format("{}, ending at {} {}", text, scope_.unit(), last_number());
    }

    Position last_number() const { return scope_.position_of(last_, last_position_); }

    /// Settles the remaining batches, reports the outcome of the whole command, and returns its exit code.
    ExitCode finish() {
        // Refuse the batches that cannot have reached a leader. Any batch that then still lacks a result has an unknown
        // outcome.
        admin_.cancel_unsent();
        collect_results();
        client::UnresolvedAppends unresolved = admin_.unresolved();
        in_doubt_.add(unresolved.records, unresolved.producer, unresolved.first_sequence, unresolved.last_sequence);

        // Report only the most serious problem. An unknown outcome comes first, because the user must resolve it before
        // appending the same records again.
        if (in_doubt_.records > 0) return fail_unknown();
        if (failure_) {
            const char* rest = committed_ == 0 ? ": " : "; the remaining records were refused: ";
            if (observed_ != Position{} && options_.expected() && failure_->hint.empty())
                failure_->hint =
                    command_to_show_conflict({condition_scope(), *options_.expected()->number()}, observed_);
            return fail(context_, explain_failure(*failure_, describe_committed() + rest));
        }

        if (is_interrupted()) {
            if (context_.output == Output::json) print_summary_json();
            print_note(context_, "interrupted: " + describe_committed());
            print_resume_hint();
            return ExitCode::interrupted;
        }

        if (input_error_) {
            input_error_->message += "; before this error, " + describe_committed();
            return fail(context_, *input_error_);
        }

        if (context_.output == Output::json) print_summary_json();
        if (committed_ >= kSummaryRecordsMin && is_progress_enabled(context_))
            print_note(context_, describe_committed());
        ExitCode exit = finish_output(ExitCode::success);
        // A failure to print the results does not undo the appends, and the user must not repeat them.
        if (exit != ExitCode::success) print_note(context_, "despite this error, " + describe_committed());
        return exit;
    }

    ExitCode fail_unknown() {
        Error failure =
            error(Errc::unknown, fmt::format("the outcome of {} is unknown: the append may or may not have been "
                                             "committed; before it, {}",
                                             format_count(in_doubt_.records, "record"), describe_committed()));
        if (in_doubt_.first != 0)
            failure.message += in_doubt_.first == in_doubt_.last
                                   ? fmt::format("; producer {}, sequence {}", in_doubt_.producer, in_doubt_.first)
                                   : fmt::format("; producer {}, sequences {} to {}", in_doubt_.producer,
                                                 in_doubt_.first, in_doubt_.last);
        if (is_interrupted() && !failure_) failure.message = "interrupted: " + failure.message;
        if (failure_) failure.message += " (" + failure_->message + ")";

        // Suggest the most reliable way to learn the outcome: resuming a named producer, else looking up the batches,
        // else reading the log.
        std::string from = committed_ == 0 ? "-n 10" : "--from " + std::to_string(raw(last_number() + 1));
        failure.hint = fmt::format("raftctl tail{} {}", topic_flag(scope_), from);
        if (can_resume_)
            failure.hint = resume_command();  // resumes after the committed records
        else if (in_doubt_.first != 0)
            failure.hint = fmt::format("raftctl append --resolve {}:{}{}{}", in_doubt_.producer, in_doubt_.first,
                                       in_doubt_.first == in_doubt_.last ? "" : fmt::format("-{}", in_doubt_.last),
                                       session_suffix(admin_, epoch_));
        return fail(context_, explain_failure(failure));
    }

    void print_resume_hint() {
        bool is_lines =
            options_.records.empty() && options_.files.size() == 1 && options_.format.framing == Framing::lines;
        const bool is_unconditional =
            !atomic_ && (committed_ != 0 || !options_.expected());  // for the rest of the input
        const std::string id_flag =
            options_.topic_id == kNoTopic ? "" : fmt::format(" --topic-id {}", options_.topic_id);
        if (can_resume_)
            print_hint(context_, resume_command());
        else if (is_lines && is_unconditional && options_.metadata == MetadataFlags{})
            print_hint(context_, fmt::format("tail -n +{} {} | raftctl append{}{}", committed_ + 1,
                                             shell_quote(options_.files[0]), topic_flag(scope_), id_flag));
    }

    /// Returns the original command line with --resume.
    std::string resume_command() const {
        return options_.resume ? command_line(context_) : command_line_with_flag(context_, {"--resume"});
    }

    void print_summary_json() {
        const bool has_lsn = first_ != Lsn{};
        Json document = Json::object()
                            .add("records", committed_)
                            .add("batches", batches_)
                            .add("first_lsn", null_if_empty(raw(first_)))
                            .add("last_lsn", has_lsn ? std::optional(raw(last_)) : std::nullopt);
        if (scope_.is_topic())
            document.add("topic", scope_.name())
                .add("topic_id", null_if_empty(scope_.id()))
                .add("first_position", null_if_empty(first_position_))
                .add("last_position", null_if_empty(last_position_));
        if (atomic_) document.add("topics", topics_to_json(atomic_topics_));
        if (is_interrupted()) document.add("interrupted", true);
        if (producer_ != 0) document.add("producer", producer_);
        output_failed_ |= !print_json(document);
    }

    const Context& context_;
    const AppendFlags& options_;
    Client& client_;
    client::Admin& admin_;
    client::Limits limits_;
    RecordSplitter splitter_;
    RecordDecoder decoder_;
    Batcher batcher_;
    std::optional<AtomicInput> atomic_;  // replaces `batcher_` and `skipper_`
    std::vector<Scope> atomic_topics_;
    uint64_t resumed_records_ = 0;  // with --atomic and --resume, what the producer has appended
    std::vector<client::BatchInfo> resumed_batches_;
    std::string output_;
    uint32_t epoch_ = 0;          // at which this run opened the named producer, if there is one
    bool can_resume_ = false;     // --resume would continue this run
    bool output_failed_ = false;  // cannot print LSNs; appending continues anyway
    bool output_closed_ = false;  // the reader closed standard output
    uint64_t input_bytes_, bytes_read_ = 0, input_records_ = 0;
    Instant last_progress_at_ = admin_.now(), next_warning_at_ = last_progress_at_ + seconds(1);
    uint64_t committed_ = 0, batches_ = 0, producer_ = 0;
    Scope scope_;  // of --topic; has no ID until the topic exists
    std::map<std::string, TopicId, std::less<>> topic_ids_;
    Position first_position_{}, last_position_{};
    ResumeSkipper skipper_;
    InDoubtRange in_doubt_;
    Lsn first_{}, last_{};
    Position observed_{};  // if the condition failed, the next position in condition_scope()
    std::optional<Error> failure_, input_error_;
};

Result<void> check_append_input(const AppendFlags& options) {
    if (options.use_stdin && options.records.size() > 1) {
        std::string records;
        for (const std::string& record : options.records) records += " " + shell_quote(record);
        return error(Errc::bad_input, "cannot combine `-` (standard input) with record arguments",
                     "raftctl append --" + records);
    }
    if (!options.records.empty() && !options.files.empty())
        return error(Errc::bad_input, "cannot combine record arguments with --file", "specify one or the other");
    if (options.ignore_topics && !options.format.is_json)
        return error(Errc::bad_input, "--ignore-topics requires --format jsonl");

    // A tombstone counts as an argument, because it reads no input either.
    const MetadataFlags& metadata = options.metadata;
    const bool has_arguments = metadata.tombstone || (!options.records.empty() && !options.use_stdin);
    if (has_arguments && options.format.framing != Framing::lines)
        return error(Errc::bad_input, "this --format applies only to standard input and to --file", "omit --format");
    if (metadata.tombstone && (!options.records.empty() || !options.files.empty()))
        return error(Errc::bad_input, "a tombstone cannot have data", "omit --tombstone, or the records");
    if (options.format.is_json && metadata != MetadataFlags{})
        return error(Errc::bad_input, "--format jsonl cannot be used with --key, --key-separator or --header",
                     "put the key and the headers in each line");
    return {};
}

/// Warns unless the topic `name` is compacted, because the user expects a tombstone to remove the values of its key.
/// The append has succeeded, so a failed query is ignored.
void warn_if_tombstone_removes_nothing(Client& client, const std::string& name) {
    if (name.empty()) return print_important_warning("the tombstone removes nothing, because it has no topic");

    const Result<TopicInfo> topic = client.topic(name);
    if (topic && !is_compacted(*topic))
        print_important_warning(fmt::format("the tombstone removes nothing, because topic {} is not compacted", name));
}

/// Returns the start of the input of --atomic, which has the conditions of the flags. `expected` are those of --expect.
Result<std::optional<AtomicInput>> start_atomic_input(const AppendFlags& options,
                                                      const std::vector<ExpectedPosition>& expected,
                                                      const client::Limits& limits) {
    if (!options.atomic) return std::optional<AtomicInput>();

    AtomicInput input(limits, options.expect_lsn);
    TRY_VOID(input.add_condition(named_scope(options.topic, options.topic_id), options.expect_position));
    for (const ExpectedPosition& condition : expected)
        TRY_VOID(input.add_condition(condition.topic, condition.position));
    return std::optional(std::move(input));
}

Result<ExitCode> run_append(const Context& context, const AppendFlags& given) {
    TRY_VOID(check_append_input(given));

    // Comparing with the defaults detects every other flag, including any that is added later.
    AppendFlags only_resolve;
    only_resolve.resolve = given.resolve;
    if (!given.resolve.empty() && given != only_resolve)
        return error(Errc::bad_input, "--resolve appends nothing, so it takes no records and no other flags of append",
                     "raftctl append --resolve " + shell_quote(given.resolve));

    // Normalize the flags: `-` is not a record, and a tombstone is one record without data.
    AppendFlags options = given;
    if (options.use_stdin) options.records.clear();
    options.metadata.is_json = options.format.is_json;
    if (options.metadata.tombstone) options.records = {""};

    if (!options.resolve.empty()) return print_report(context, append_resolve(context, options.resolve));

    if (options.resume && options.producer.empty())
        return error(Errc::bad_input, "--resume requires --producer NAME to determine which records to skip",
                     "raftctl append --producer NAME --resume");
    if (options.no_producer && !options.producer.empty())
        return error(Errc::bad_input, "--producer and --no-producer cannot be used together",
                     "specify one or the other");
    if (options.in_flight == 0) return error(Errc::bad_input, "--in-flight must be at least 1");

    std::vector<ExpectedPosition> expected;
    for (const std::string& text : options.expect) {
        TRY(condition, parse_expected_position(text));
        expected.push_back(std::move(condition));
    }

    // This also checks that all files are readable, before any of them is appended.
    TRY(bytes, total_input_bytes(options.files));

    client::SessionOptions session;
    session.stop_on_failure = true;      // the appended records must be a prefix of the input
    session.automatic_batching = false;  // --batch and --linger determine the batches
    session.window_batches = options.in_flight;
    session.exactly_once = !options.no_producer;
    session.producer = options.producer;
    TRY(connection, connect(context, session));
    TRY(atomic, start_atomic_input(options, expected, connection.admin.cluster().limits));

    if (options.records.empty() && options.files.empty() && ::isatty(STDIN_FILENO) == 1)
        print_note(context, "enter one record per line; press Ctrl-D to finish");
    TRY(exit, AppendCommand(context, options, connection, bytes, std::move(atomic)).run());
    if (exit != ExitCode::success) return exit;

    warn_if_record_is_filename(context, options.records);
    if (options.metadata.tombstone) warn_if_tombstone_removes_nothing(connection.client, options.topic);
    return exit;
}

/// Declares the flags that determine how the input becomes records.
void add_format_flags(Command& command, AppendFlags& options) {
    std::vector<std::pair<std::string, InputFormat>> formats{{"jsonl", {.is_json = true}}};
    for (const auto& [name, framing] : framing_names()) formats.push_back({name, {framing}});
    command.add_choice("--format", options.format, formats,
                       "lines (default), nul, raw (all input is one record), length (big-endian u32 length prefix), "
                       "jsonl (one object per line, as tail -o jsonl prints it)");
    command.add_flag("--ignore-topics", options.ignore_topics,
                     "with --format jsonl, disregard the topic that each line names, to copy records elsewhere");

    MetadataFlags& metadata = options.metadata;
    const Flag key = command.add_string("--key KEY", metadata.key, "give each record this key");
    command.add_string("--key-separator SEP", metadata.key_separator, "the part of each record before SEP is its key")
        .excludes(key);
    command.add_string("--header NAME=VALUE", metadata.headers, "give each record this header; may be repeated");
    command.add_flag("--tombstone", metadata.tombstone, "append a record that deletes --key in a compacted topic")
        .needs(key);
}

/// Declares the flags that determine how the records become appends. Returns --atomic.
Flag add_batching_flags(Command& command, AppendFlags& options) {
    const Flag atomic = command.add_flag(
        "--atomic", options.atomic,
        "append the entire input or nothing; with --format jsonl, the lines may have different topics, and a line "
        "with only topic and expect_position or topic_id is a condition");

    command
        .add_number("--batch N", options.batch,
                    "maximum number of records per batch; default: all records from a single read")
        .excludes(atomic);
    command.add_duration("--linger DUR", options.linger, "how long a batch waits for more records; default 0")
        .excludes(atomic);
    command
        .add_number("--in-flight N", options.in_flight, "maximum number of unacknowledged batches; default 1024",
                    {1, 65536})
        .excludes(atomic);
    return atomic;
}

}  // namespace

void add_append(Command& raftctl) {
    Command& command = raftctl.add_subcommand(
        {.name = "append",
         .arguments = "[RECORD...]",
         .group = "everyday",
         .summary = "append records and print their LSNs",
         .examples = "raftctl append hello\nraftctl append --producer job --resume --file job.log"});
    AppendFlags& options = command.set_handler(run_append);

    command.add_data("RECORD", options.records, options.use_stdin,
                     "records to append (put `--` before any that starts with a dash); default or `-`: "
                     "standard input, one per line");
    Flag topic = add_topic_flag(command, options.topic,
                                "append to this topic and print positions instead of LSNs; creates a missing topic");
    command.add_string("--file F", options.files, "read records from this file");
    add_format_flags(command, options);
    const Flag atomic = add_batching_flags(command, options);

    command.add_string("--producer NAME", options.producer,
                       "producer name; a newer process with the same name fences this one");
    command.add_flag(
        "--resume", options.resume,
        "skip the records that this producer has already appended; holds back a last line without a newline");
    command.add_flag("--no-producer", options.no_producer,
                     "disable retries; if the connection is lost, the outcome of pending appends is unknown");

    Flag expect_lsn = command.add_number("--expect-lsn LSN", options.expect_lsn,
                                         "append only if the first record gets this LSN (otherwise exit code 7)", {1});
    command
        .add_number("--expect-position N", options.expect_position,
                    "append only if the first record gets this position in the topic (otherwise exit code 7)", {1})
        .needs(topic)
        .excludes(expect_lsn);
    command
        .add_string(
            "--expect TOPIC=POSITION", options.expect,
            "with --atomic, append only if this is the topic's next position (otherwise exit code 7); may be repeated")
        .needs(atomic)
        .excludes(expect_lsn);
    add_topic_id_flag(command, options.topic_id, topic);

    command.add_string("--resolve PRODUCER:SEQUENCE", options.resolve,
                       "look up the outcome of a batch after exit code 5, instead of appending; accepts a "
                       "range such as 17:42-45, and the @ suffix of the hint, which detects reused numbers");
}

}  // namespace raftd::cli
