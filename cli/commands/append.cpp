// `raftctl append` appends records from arguments, files or standard input, in order, and prints their LSNs
// or positions as they are committed. It uses an idempotent producer, so a batch that is resent after a lost connection
// is committed only once. If the outcome of a batch is still unknown, `--resolve` looks it up later.
// With `--atomic`, `--id` or `--expect-key-lsn`, it reads the entire input first, and sends it as one append.
// The parts of the command are in cli/records/: input_files.h, named_producer.h and append_outcomes.h.
#include <unistd.h>

#include <set>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/flags.h"
#include "cli/records/append_outcomes.h"
#include "cli/records/batcher.h"
#include "cli/records/input_files.h"
#include "cli/records/input_validation.h"
#include "cli/records/topic_lookups.h"
#include "cli/records/topic_scope.h"
#include "client/asio_runner.h"

namespace raftd::cli {
// append_resolve.cpp
Result<Report> append_resolve(const Context& context, const std::string& argument);

namespace {

/// Once standard output has been closed, the command fails after the input has been idle this long.
constexpr Duration kClosedOutputIdleTimeout = seconds(1);
/// A file without a known writer is complete once it has not changed for this long.
constexpr Duration kQuietFileTime = seconds(1);

RecordDecoder::Options make_decoder_options(const AppendFlags& options, const client::Limits& limits) {
    return {.format = options.format(),
            .refuses_json_records = options.atomic && !options.named_format && options.key_field.empty(),
            .refuses_json_conditions = options.is_one_append() && !options.named_format,
            .is_atomic = options.is_one_append(),
            .is_conditional = options.expected().has_value(),
            .topic = options.topic,
            .ignores_topics = options.ignore_topics,
            .metadata = options.metadata(),
            .record_bytes_max = limits.record_bytes_max,
            .batch_bytes_max = limits.batch_bytes_max,
            .names = {.format = "--format ",
                      .atomic = "--atomic",
                      .ignore_topics = "--ignore-topics",
                      .keep_as_data = "--format lines to store the lines as they are"}};
}

class AppendCommand {
public:
    /// `bytes` is the total size of the input, or 0 if unknown. `atomic` has the conditions of the flags, and is set if
    /// and only if the append is atomic.
    AppendCommand(const Context& context, const AppendFlags& options, ClusterConnection& connection, uint64_t bytes,
                  std::optional<AtomicInput> atomic)
        : context_(context),
          options_(options),
          connection_(connection),
          client_(connection.client),
          admin_(connection.admin),
          scope_(named_scope(options.topic)),
          decoder_(make_decoder_options(options, admin_.cluster().limits)),
          batcher_(connection, {options.batch, options.linger, {.expected = options.expected()}}),
          atomic_(std::move(atomic)),
          producer_(context, options, connection),
          outcomes_(context, options, connection, producer_, scope_),
          input_bytes_(bytes),
          topic_ids_(context, connection) {}

    Result<ExitCode> run() {
        // The checks come first, so that a mistake neither waits for input nor fences another producer.
        TRY_VOID(find_topic());
        TRY_VOID(validate_input(options_, decoder_, client_));
        if (!options_.producer.empty()) TRY_VOID(producer_.open(scope_));
        if (producer_.has_met_condition()) batcher_.clear_condition();

        for (const std::string& record : options_.records) decoder_.add_argument(as_bytes(record));
        add_records();
        for (const std::string& path : options_.inputs()) append_file(path);
        if (can_read()) fail_unless(producer_.check_end_of_input());

        // Send the last partial batch, and wait for the outcome of every batch.
        if (atomic_ && can_read()) submit_atomic();
        flush_batch();
        if (!atomic_ && can_read() && batcher_.has_condition()) check_unsent_condition();
        while (!is_interrupted() && client_.pending_appends() > 0) poll_once(-1);
        return outcomes_.finish();
    }

private:
    /// A copy of a DecodedRecord, which is valid only until the decoder continues.
    struct HeldRecord {
        std::string data, metadata, topic;
    };

    bool should_stop() const { return outcomes_.has_failed() || is_interrupted(); }
    bool can_read() const { return !should_stop() && !outcomes_.has_input_error(); }
    void fail_unless(const Result<void>& result) {
        if (!result) outcomes_.on_failure(result.error());
    }

    /// Sends the complete input of --atomic, unless an earlier run has appended it.
    void submit_atomic() {
        atomic_->pin(scope_);
        if (producer_.has_atomic_append()) return fail_unless(producer_.compare_atomic(*atomic_));
        if (atomic_->empty()) return;

        Result<client::EncodedBatch> batch = atomic_->resolve_topics(client_, TopicIds(context_, connection_));
        if (!batch && !is_interrupted()) outcomes_.on_failure(batch.error());
        if (!batch || is_interrupted()) return;

        // With a single topic, the request is an ordinary one.
        std::vector<Scope> topics;
        for (const client::AtomicTopic& topic : batch->topics) topics.emplace_back(topic.name, topic.id);
        if (!batch->topic.empty()) topics.emplace_back(batch->topic, batch->topic_id);
        for (const Scope& topic : topics)
            if (topic.name() == scope_.name()) scope_ = topic;
        outcomes_.set_atomic(*atomic_, std::move(topics));
        admin_.submit(std::move(*batch));  // An empty window has room for any batch.
    }

    /// Checks the condition of an input without new records, because success would claim that the condition holds.
    void check_unsent_condition() {
        const Scope scope = options_.condition_scope(scope_);
        Result<Position> end = client_.locate(Location::end(), scope.as_partition());
        if (!end && end.error().reason == Reason::no_topic && scope.id() == kNoTopic) end = Position{1};

        if (!end && !is_interrupted()) outcomes_.on_failure(end.error());
        if (end && *end != *options_.expected()->number()) outcomes_.on_false_condition(*end);
    }

    /// Looks up the topic of --topic. It may be missing if the first record can create it.
    Result<void> find_topic() {
        // The session refuses the bare name of a partitioned topic once a record has a key.
        const Result<Scope> found = find_scope(client_, scope_.as_partition().text(), options_.topic_id);
        // A new topic starts at position 1 and gets a new ID, so it cannot meet a condition that expects anything else.
        const bool may_create = options_.expect_position <= Position{1} && options_.topic_id == kNoTopic;
        if (!found && found.error().reason == Reason::no_topic && may_create) return {};
        if (!found) return explain_failure(found.error(), "nothing was appended: ");

        scope_ = named_scope(options_.topic, found->id());
        if (scope_.id() != kNoTopic) topic_ids_.add(scope_.text(), scope_.id());
        return {};
    }

    /// Sends the following records to the topic `name`, or fails the command. Creates a missing topic, so this happens
    /// only once there is a record to append. The topics of later held records are created along with it, and remain
    /// empty if the command stops before those records.
    void switch_topic(const std::string& name) {
        // A batch belongs to one topic.
        flush_batch();
        if (should_stop()) return;

        const Result<TopicId> id = topic_ids_.create(name);
        if (!id && !is_interrupted()) outcomes_.on_failure(id.error());
        if (!id) return;

        const Scope topic = named_scope(name, *id);
        if (scope_.is_topic()) scope_ = topic;
        batcher_.set_topic(topic);
        batch_topic_ = name;
    }

    /// Waits for results, window capacity or input. Returns true if `input_fd` is readable.
    bool poll_once(int input_fd) {
        bool input_ready = false;
        // Input is read only while another batch may be sent, so a slow cluster slows down the writer of the input.
        bool has_capacity = !should_stop() && client_.pending_appends() < options_.in_flight;

        outcomes_.collect();
        wait_for_activity(client_, has_capacity ? input_fd : -1, input_ready, output_closed_);
        outcomes_.collect();

        outcomes_.report_progress(bytes_read_, input_bytes_);
        // Send a batch whose --linger time has passed, even if no more input arrives.
        if (!should_stop() && !batcher_.can_linger()) batcher_.flush();
        return input_ready && !should_stop();
    }

    void flush_batch() {
        // The flush fails while the send window is full, and results make room.
        while (!should_stop() && !batcher_.flush()) poll_once(-1);
    }

    void append_file(const std::string& path) {
        if (!can_read()) return;
        InputFile file(path);
        if (const Result<void> opened = file.open(); !opened) return outcomes_.on_input_error(opened.error());

        decoder_.start_input();
        Instant last_activity = admin_.now();
        while (can_read()) {
            const bool ready = poll_once(file.fd());
            if (ready || client_.pending_appends() > 0) last_activity = admin_.now();
            if (!ready) {
                on_idle_input(file, admin_.now() - last_activity);
                continue;
            }

            const Result<ByteView> chunk = file.read();
            if (!chunk) return outcomes_.on_input_error(chunk.error());
            if (file.has_ended()) return finish_file(file, path);

            bytes_read_ += chunk->size();
            decoder_.feed(*chunk);
            add_records();
        }
    }

    void on_idle_input(const InputFile& file, Duration idle) {
        // If standard output is closed, keep appending while there is input, but do not wait for input forever.
        if (output_closed_ && idle > kClosedOutputIdleTimeout)
            return outcomes_.on_input_error(error(
                Errc::closed,
                fmt::format("stopped waiting for the rest of {}, because standard output was closed", file.name()),
                "to discard the output, redirect it to /dev/null"));
        fail_unless(producer_.check_idle_input(idle));
    }

    /// Appends the record that the end of the input `path` terminates, if there is one.
    void finish_file(const InputFile& file, const std::string& path) {
        // A file that is still growing can end inside a record. Once that part was committed, the finished input would
        // differ from the log, and no run could resume. A record that is only skipped does no harm.
        decoder_.finish();
        if (options_.producer.empty() || producer_.is_skipping() || producer_.has_atomic_append()) return add_records();

        const bool is_open = decoder_.has_open_record(), needs_delimiter = is_open && options_.resume;
        const bool depends_on_writer = !needs_delimiter && (is_open || options_.is_one_unit());
        Writer writer = Writer::none;
        // Standard input is how a user passes a raw or atomic file that is known to be complete.
        const bool is_known_complete = path == "-" && !is_open;
        if (depends_on_writer && !is_known_complete && file.can_grow())
            writer = wait_for_writer(file, is_open ? kQuietFileTime : Duration{});
        if (writer == Writer::none && !needs_delimiter) return add_records();
        outcomes_.on_input_error(unfinished_input_error(context_, options_, {path, writer, is_open}));
    }

    /// Watches `file`, which has ended, for up to `wait`, because some writers show only by their next write.
    Writer wait_for_writer(const InputFile& file, Duration wait) {
        const WallTime now = client::make_asio_runner({})->clock().wall();
        const Instant deadline = admin_.now() + wait;
        while (true) {
            const Writer writer = file.find_writer(now);
            if (writer != Writer::none || admin_.now() >= deadline || should_stop()) return writer;
            poll_once(-1);
        }
    }

    /// Appends the records that the decoder has. Those before an invalid one are still appended.
    void add_records() {
        // From the first unknown topic on, the records are held, so that their topics can be looked up together.
        std::vector<HeldRecord> held;
        const bool may_hold = options_.format().is_json && options_.topic.empty() && !atomic_;
        while (!should_stop()) {
            const Result<const DecodedRecord*> record = decoder_.next();
            if (!record || *record == nullptr) {
                add_held(held);
                if (!record && !should_stop()) on_invalid_record(record.error());
                break;
            }

            const DecodedRecord& next = **record;
            if (may_hold && (!held.empty() || !topic_ids_.contains(next.topic)))
                held.push_back(
                    {std::string(as_text(next.data)), std::string(as_text(next.metadata)), std::string(next.topic)});
            else
                add_record(next);
        }

        // Without --linger, a batch does not wait for the next read.
        if (!batcher_.can_linger()) flush_batch();
    }

    void add_held(const std::vector<HeldRecord>& held) {
        std::deque<std::string> names;
        std::set<std::string_view> seen;
        for (const HeldRecord& record : held)
            if (seen.insert(record.topic).second) names.push_back(record.topic);
        topic_ids_.expect(std::move(names));

        for (const HeldRecord& record : held)
            if (!should_stop()) add_record({as_bytes(record.data), as_bytes(record.metadata), record.topic});
    }

    void add_record(const DecodedRecord& record) {
        if (atomic_) {
            if (const Result<void> added = atomic_->add(record); !added)
                on_invalid_record(decoder_.locate(added.error()));
            return;
        }
        if (producer_.is_skipping()) return fail_unless(skip_record(record));

        if (batcher_.is_full_for(record)) flush_batch();
        if (record.topic != batch_topic_) switch_topic(std::string(record.topic));
        if (!should_stop()) batcher_.add(record);
    }

    Result<void> skip_record(const DecodedRecord& record) {
        TRY(id, topic_ids_.find(record.topic));
        return producer_.skip(record, named_scope(std::string(record.topic), id));
    }

    /// Stops at the latest input record. An append that has not sent its condition yet also discards the records before
    /// it, because a second attempt could not meet the same condition after them.
    void on_invalid_record(const Error& cause) {
        if (atomic_ || batcher_.has_condition())
            outcomes_.on_failure(cause);
        else
            outcomes_.on_input_error(cause, decoder_.number());
    }

    const Context& context_;
    const AppendFlags& options_;
    ClusterConnection& connection_;
    Client& client_;
    client::Admin& admin_;
    Scope scope_;  // of --topic; has no ID until the topic exists
    RecordDecoder decoder_;
    Batcher batcher_;
    std::string batch_topic_;  // the topic of `batcher_` as the input writes it, which is compared for each record
    std::optional<AtomicInput> atomic_;  // replaces `batcher_`
    NamedProducer producer_;
    AppendOutcomes outcomes_;
    bool output_closed_ = false;  // the reader closed standard output
    uint64_t input_bytes_, bytes_read_ = 0;
    TopicIds topic_ids_;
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
    if (options.ignore_topics && !options.format().is_json)
        return error(Errc::bad_input, "--ignore-topics requires --format jsonl");

    // A tombstone counts as an argument, because it reads no input either.
    const bool has_arguments = options.tombstone || (!options.records.empty() && !options.use_stdin);
    if (has_arguments && options.format().framing != Framing::lines)
        return error(Errc::bad_input, "this --format applies only to standard input and to --file", "omit --format");
    if (options.tombstone && (!options.records.empty() || !options.files.empty()))
        return error(Errc::bad_input, "a tombstone cannot have data", "omit --tombstone, or the records");
    if (options.format().is_json && options.metadata() != InputMetadata{})
        return error(Errc::bad_input,
                     "--format jsonl cannot be used with --key, --key-separator, --key-field or --header",
                     options.key_field.empty() ? "put the key and the headers in each line"
                                               : "omit --format to store each line as it is");

    for (const std::string& header : options.headers)
        if (const Result<RecordHeader> valid = parse_record_header(header); !valid)
            return with_prefix("invalid value for --header: ", valid.error());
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

/// Returns the start of an atomic input, which has the conditions of the flags. `expected` are those of --expect.
Result<std::optional<AtomicInput>> start_atomic_input(const AppendFlags& options,
                                                      const std::vector<ExpectedPosition>& expected,
                                                      const client::Limits& limits) {
    if (!options.is_one_append()) return std::optional<AtomicInput>();

    AtomicInput input(limits, options.expect_lsn, null_if_empty(options.id));
    if (options.expect_key_lsn)
        TRY_VOID(input.add(
            {.data = {}, .topic = options.topic, .expected_key_lsn = options.expect_key_lsn, .key = options.key}));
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
    if (options.tombstone) options.records = {""};

    if (!options.resolve.empty()) return print_report(context, append_resolve(context, options.resolve));

    if (options.resume && options.producer.empty())
        return error(Errc::bad_input, "--resume requires --producer NAME to determine which records to skip",
                     "raftctl append --producer NAME --resume");
    if (options.no_producer && !options.producer.empty())
        return error(Errc::bad_input, "--producer and --no-producer cannot be used together",
                     "specify one or the other");
    if (!options.id.empty() && !options.producer.empty())
        return error(Errc::bad_input, "--id and --producer cannot be used together", "specify one or the other");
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
    if (options.tombstone) warn_if_tombstone_removes_nothing(connection.client, options.topic);
    return exit;
}

/// Declares the flags that determine how the input becomes records. Returns --key.
Flag add_format_flags(Command& command, AppendFlags& options) {
    std::vector<std::pair<std::string, std::optional<InputFormat>>> formats{{"jsonl", InputFormat{.is_json = true}}};
    for (const auto& [name, framing] : framing_names()) formats.push_back({name, InputFormat{framing}});
    command.add_choice("--format", options.named_format, formats,
                       "lines (default), nul, raw (all input is one record), length (big-endian u32 length prefix), "
                       "jsonl (one object per line, as tail -o jsonl prints it)");
    command.add_flag("--ignore-topics", options.ignore_topics,
                     "with --format jsonl, disregard the topic that each line names, to copy records elsewhere");

    const Flag key = command.add_string("--key KEY", options.key, "give each record this key");
    Flag separator = command.add_string("--key-separator SEP", options.key_separator,
                                        "the part of each record before SEP is its key");
    separator.excludes(key);
    command
        .add_string("--key-field NAME", options.key_field,
                    "each record is a JSON object, and the string or integer in its top-level field NAME is its key")
        .excludes(key)
        .excludes(separator);
    command.add_string("--header NAME=VALUE", options.headers, "give each record this header; may be repeated");
    command.add_flag("--tombstone", options.tombstone, "append a record that deletes --key").needs(key);
    return key;
}

/// Declares the flags that determine how the records become appends. Returns --atomic.
Flag add_batching_flags(Command& command, AppendFlags& options, Flag topic, Flag key) {
    const Flag atomic = command.add_flag(
        "--atomic", options.atomic,
        "append the entire input or nothing; with --format jsonl, the lines may have different topics, and a line "
        "with only topic and expect_position, topic_id, or key and expect_key_lsn is a condition");
    Flag expect_key_lsn = command.add_number(
        "--expect-key-lsn LSN", options.expect_key_lsn,
        "append the entire input only if this is the LSN of the newest record of --key, or 0 and the key "
        "has no value (otherwise exit code 7); prints LSNs");
    expect_key_lsn.needs(topic).needs(key);
    const Flag id = command.add_string("--id ID", options.id,
                                       "append the entire input at most once; a repeated ID prints the first result, "
                                       "or gives exit code 7 if the records differ");

    command
        .add_number("--batch N", options.batch,
                    "maximum number of records per batch; default: all records from a single read")
        .excludes(atomic)
        .excludes(expect_key_lsn)
        .excludes(id);
    command.add_duration("--linger DUR", options.linger, "how long a batch waits for more records; default 0")
        .excludes(atomic)
        .excludes(expect_key_lsn)
        .excludes(id);
    command
        .add_number("--in-flight N", options.in_flight, "maximum number of unacknowledged batches; default 1024",
                    {1, 65536})
        .excludes(atomic)
        .excludes(expect_key_lsn)
        .excludes(id);
    return atomic;
}

}  // namespace

void add_append(Command& raftctl) {
    Command& command =
        raftctl.add_subcommand({.name = "append",
                                .arguments = "[RECORD...]",
                                .group = "everyday",
                                .summary = "append records and print their LSNs",
                                .examples = "raftctl append hello\nraftctl append --producer job --file job.log"});
    AppendFlags& options = command.set_handler(run_append);

    command.add_data("RECORD", options.records, options.use_stdin,
                     "records to append (put `--` before any that starts with a dash); default or `-`: "
                     "standard input, one per line");
    Flag topic = add_topic_flag(command, options.topic,
                                "append to this topic and print positions instead of LSNs; creates a missing topic");
    command.add_string("--file F", options.files, "read records from this file");
    const Flag key = add_format_flags(command, options);
    const Flag atomic = add_batching_flags(command, options, topic, key);

    command.add_string("--producer NAME", options.producer,
                       "producer name; a newer process with the same name fences this one. With --file, a name that "
                       "has records implies --resume");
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
                       "range such as 17:42-45, and the hint's @CLUSTER/EPOCH, which detects reused numbers");
}

}  // namespace raftd::cli
