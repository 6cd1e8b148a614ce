// `raftctl append`: records from arguments, files or standard input, in order; prints their LSNs as they
// commit. It appends as a producer, so that what a lost connection leaves in doubt lands only once;
// `--resolve` asks what became of a batch if even that stayed unknown.
#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

#include "cli/cluster/batcher.h"
#include "cli/cluster/connect.h"
#include "cli/text/flags.h"
#include "cli/text/input_files.h"
#include "cli/text/passed_over.h"
#include "view/records.h"

namespace raftd::cli {
Exit resolve(const Context& context, const std::string& what);  // append_resolve.cpp

namespace {

struct AppendOptions {
    std::vector<std::string> records;  // arguments; with none: `files`, else standard input
    bool input = false;                // `-`: standard input
    std::vector<std::string> files;    // --file
    Framing framing = Framing::lines;  // --format
    uint32_t batch = 0;                // --batch: records of one batch at most; 0: what one read returned
    Duration linger{};                 // --linger: how long a batch that isn't full waits for more
    uint32_t in_flight = 1024;         // --in-flight: batches
    std::string producer;              // --producer: by name; empty: one of this run alone
    bool resume = false;               // --resume: skips the records that the producer has appended
    bool no_producer = false;          // --no-producer
    uint64_t expect_lsn = 0;           // --expect-lsn: of the first record
    std::string resolve;               // --resolve PRODUCER:SEQUENCE: nothing is appended
};

constexpr size_t kInputBytes = 256u << 10;
constexpr uint64_t kSummaryFrom = 1000;  // fewer records need none: their LSNs are on the screen
constexpr Duration kProgressEvery = seconds(1);
/// Nobody reads the answers: so long after the last input, none is waited for any more.
constexpr Duration kUnreadPatience = seconds(1);

/// Sequences of one producer whose outcome isn't known.
struct Doubt {
    uint64_t records = 0, producer = 0, first = 0, last = 0;
    void add(uint64_t count, uint64_t by, uint64_t from, uint64_t to) {
        records += count;
        if (from == 0) return;
        producer = by;
        first = first == 0 ? from : std::min(first, from);
        last = std::max(last, to);
    }
};

class AppendRun {
public:
    /// `bytes`: of the input; 0: not known.
    AppendRun(const Context& context, const AppendOptions& options, Connected& connected, uint64_t bytes)
        : context_(context),
          options_(options),
          connected_(connected),
          client_(connected.client),
          limits_(client_.cluster().limits),
          splitter_(options.framing, limits_.record_bytes_max),
          batcher_(client_, {options.batch, options.linger, Lsn{options.expect_lsn}}),
          input_bytes_(bytes) {}

    Exit run() {
        if (!options_.producer.empty()) {
            if (auto failed = open_producer()) return *failed;
        }
        if (!options_.records.empty())
            take_arguments();
        else if (options_.files.empty())
            take_input(STDIN_FILENO, "the input");
        else
            for (const std::string& file : options_.files) take_file(file);
        if (passed_over_.left() > 0 && !stop() && !input_error_ && !given_up_)
            other_input(error(Errc::bad_input,
                              "the input ends after " + shortfall() + ": this is a different input"));
        flush_batch();
        while (!interrupted() && client_.open_appends() > 0) turn(-1);
        return finish();
    }

private:
    bool stop() const { return failure_ || interrupted(); }

    /// Says where the named producer stands.
    std::optional<Exit> open_producer() {
        Instant until = client_.now() + context_.timeout;
        for (;;) {
            auto facts = client_.open_producer(milliseconds(100));
            if (!facts) {
                bool final =
                    facts.error().code != Errc::unavailable && facts.error().code != Errc::unreachable;
                if (!final && !interrupted() && client_.now() < until) continue;
                return fail_with_cluster(context_, connected_, facts.error(),
                                         "producer " + options_.producer + " can't be opened: ");
            }
            if (options_.resume) return resume(*facts);
            if (facts->records > 0)
                note(context_, "producer " + options_.producer + " has appended " +
                                   std::to_string(facts->records) +
                                   " records before; all of the input is appended after them (--resume skips "
                                   "that many)");
            return std::nullopt;
        }
    }

    /// Skips what the producer has appended; refuses if the cluster no longer knows what that is.
    std::optional<Exit> resume(const client::ProducerFacts& facts) {
        if (facts.unsure)
            return fail(
                context_,
                error(Errc::conflict,
                      "the cluster no longer knows how much " + options_.producer +
                          " has appended: it dropped the producer, or was restored with --to; without "
                          "--resume all of the input is appended after what is there",
                      "raftctl tail"));
        std::vector<client::BatchFacts> batches;
        if (facts.records > 0) {
            auto remembered = client_.last_batches(interrupted);
            if (!remembered) return fail_with_cluster(context_, connected_, remembered.error());
            batches = std::move(*remembered);
        }
        passed_over_ = PassedOver(facts.records, std::move(batches));
        const bool lines = options_.records.empty() && options_.framing == Framing::lines;
        note(context_, "resuming " + options_.producer + " at input " + (lines ? "line " : "record ") +
                           std::to_string(facts.records + 1));
        return std::nullopt;
    }

    /// Waits for outcomes, for room, or for input; true when `input` can be read.
    bool turn(int input) {
        bool input_ready = false;
        bool room = !stop() && client_.open_appends() < options_.in_flight;
        collect();
        wait_ready(client_, room ? input : -1, input_ready, unread_);
        collect();
        tell_progress();
        if (!stop() && !batcher_.may_linger()) batcher_.flush();
        return input_ready && !stop();
    }

    /// LSNs on the same terminal are progress enough.
    void tell_progress() {
        const bool seen = context_.output == Output::text && ::isatty(STDOUT_FILENO) == 1;
        if (committed_ == 0 || client_.now() < told_at_ + kProgressEvery || !shows_progress(context_) || seen)
            return;
        told_at_ = client_.now();
        progress(context_, counted(committed_, "record") + " appended" +
                               (input_bytes_ == 0 ? ""
                                                  : ", " + std::to_string(taken_bytes_ * 100 / input_bytes_) +
                                                        " % of the input read"));
    }

    void flush_batch() {
        while (!stop() && !batcher_.flush()) turn(-1);
    }

    void collect() {
        client::Appended some[256];
        while (size_t count = client_.poll(some, Duration{})) {
            for (size_t i = 0; i < count; ++i) take(some[i]);
            if (!output_.empty() && !output_gone_ && !write_out(output_)) output_gone_ = true;
            output_.clear();
            if (count < std::size(some)) break;
        }
    }

    void take(const client::Appended& one) {
        if (one.outcome != client::Outcome::committed) {
            if (one.outcome == client::Outcome::unknown)
                doubt_.add(one.count, one.producer, one.sequence, one.sequence);
            if (one.observed != Lsn{}) observed_ = one.observed;
            bool worse =
                one.outcome == client::Outcome::unknown && (!failure_ || failure_->code != Errc::unknown);
            if (one.why && (!failure_ || worse)) failure_ = *one.why;
            return;
        }
        bool known = one.first != Lsn{};  // else the cluster only knows that it is committed
        if (first_ == Lsn{}) first_ = one.first;
        committed_ += one.count;
        if (known) last_ = one.last();
        ++batches_;
        producer_ = one.producer;
        if (context_.output == Output::text) {
            for (uint64_t i = 0; i < one.count; ++i)
                output_ += (known ? std::to_string(raw(one.first) + i) : std::string("?")) + "\n";
        } else if (context_.output == Output::jsonl) {
            output_ += line_of(one);
        }
    }

    static std::string line_of(const client::Appended& one) {
        auto known = [&one](uint64_t value) {
            return one.first == Lsn{} ? std::nullopt : std::optional(value);
        };
        Json line = Json::object()
                        .add("lsn", known(raw(one.first)))
                        .add("count", one.count)
                        .add("term", known(raw(one.term)))
                        .add("timestamp_ms", known(one.timestamp_ms));
        if (one.producer != 0)
            line.add("producer", one.producer).add("sequence", one.sequence).add("repeated", one.repeated);
        return line.line();
    }

    void take_arguments() {
        std::vector<ByteView> records;
        for (const std::string& text : options_.records) {
            if (text.size() > limits_.record_bytes_max) {
                bad_input(error(Errc::bad_input, "argument " + std::to_string(records.size() + 1) + " has " +
                                                     std::to_string(text.size()) +
                                                     " bytes, and a record has at most " +
                                                     std::to_string(limits_.record_bytes_max)));
                return;
            }
            records.push_back(as_bytes(text));
        }
        add(records);
    }

    void take_file(const std::string& path) {
        if (stop() || input_error_ || given_up_) return;
        if (path == "-") return take_input(STDIN_FILENO, "the input");
        int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC);
        if (file < 0) return bad_input(os_error(Errc::bad_input, "can't read " + path, errno));
        take_input(file, path);
        ::close(file);
    }

    void take_input(int input, const std::string& name) {
        std::string buffer(kInputBytes, '\0');
        std::vector<ByteView> records;
        Instant busy_at = client_.now();
        while (!stop() && !input_error_) {
            const bool ready = turn(input);
            if (ready || client_.open_appends() > 0) busy_at = client_.now();
            if (unread_ && client_.now() > busy_at + kUnreadPatience) given_up_ = true;
            if (given_up_) return;
            if (!ready && passed_over_.left() > 0) report_short_input(client_.now() - busy_at);
            if (!ready) continue;
            ssize_t count = ::read(input, buffer.data(), buffer.size());
            if (count < 0 && (errno == EINTR || errno == EAGAIN)) continue;
            if (count < 0) return bad_input(os_error(Errc::bad_input, "can't read " + name, errno));
            taken_bytes_ += static_cast<uint64_t>(count);
            records.clear();
            Result<void> cut =
                count == 0
                    ? splitter_.finish(records)
                    : splitter_.feed(as_bytes(std::string_view(buffer).substr(0, static_cast<size_t>(count))),
                                     records);
            add(records);
            if (!cut) return bad_input(cut.error());
            if (count == 0) return;
        }
    }

    std::string shortfall() const { return passed_over_.describe_shortfall(options_.producer); }

    /// Warns while --resume waits for input to skip, and fails once the input has been idle for --timeout.
    /// The first record may take any time, because a program such as sort(1) starts its output late.
    void report_short_input(Duration idle) {
        if (passed_over_.passed() > 0 && idle > context_.timeout)
            return other_input(
                error(Errc::bad_input, "the input stalled for --timeout after " + shortfall()));
        if (client_.now() < warn_at_) return;
        warn_at_ = client_.now() + seconds(60);
        note(context_, "warning: --resume is still skipping: the input has only " + shortfall());
    }

    void add(const std::vector<ByteView>& records) {
        for (ByteView record : records) {
            if (passed_over_.left() > 0) {
                if (auto same = passed_over_.pass(record); !same) return other_input(same.error());
                continue;
            }
            if (batcher_.full_for(record)) flush_batch();
            if (stop()) return;
            batcher_.put(record);
        }
        if (!batcher_.may_linger()) flush_batch();
    }

    /// Nothing was appended yet, and nothing will be.
    void other_input(Error why) {
        why.what += "; without --resume all of it is appended after what is there";
        why.hint = again(false);
        failure_ = std::move(why);
    }

    /// The records before it are still appended; then the command ends with this.
    void bad_input(Error why) {
        if (!input_error_) input_error_ = std::move(why);
    }

    std::string so_far() const {
        if (committed_ == 0) return "nothing was appended";
        std::string text =
            std::to_string(committed_) + (committed_ == 1 ? " record was" : " records were") + " appended";
        return last_ == Lsn{} ? text : text + ", the last one as LSN " + std::to_string(raw(last_));
    }

    Exit finish() {
        client_.cancel_unsent();
        collect();
        client::Unresolved open = client_.unresolved();
        doubt_.add(open.records, open.producer, open.first_sequence, open.last_sequence);
        if (doubt_.records > 0) return fail_unknown();
        if (failure_) {
            const char* rest = committed_ == 0 ? ": " : ", the rest was refused: ";
            if (observed_ != Lsn{}) failure_->hint = expecting(observed_);
            return fail_with_cluster(context_, connected_, *failure_, so_far() + rest);
        }
        if (interrupted()) {
            if (context_.output == Output::json) summary_document();
            note(context_, "interrupted: " + so_far());
            resume_hint();
            return Exit::interrupted;
        }
        if (input_error_) {
            input_error_->what += "; before it, " + so_far();
            return fail(context_, *input_error_);
        }
        if (context_.output == Output::json) summary_document();
        if (committed_ >= kSummaryFrom && shows_progress(context_)) note(context_, so_far());
        Exit exit = finish_output(context_, Exit::done);
        // A user who sees the failure must not append everything again.
        if (exit != Exit::done) note(context_, "even so, " + so_far());
        return exit;
    }

    Exit fail_unknown() {
        Error why =
            error(Errc::unknown, "the outcome of " + std::to_string(doubt_.records) +
                                     " records is unknown: they may or may not be committed; before them, " +
                                     so_far());
        if (doubt_.first != 0)
            why.what += "; producer " + std::to_string(doubt_.producer) +
                        (doubt_.first == doubt_.last ? ", sequence " : ", sequences ") +
                        std::to_string(doubt_.first) +
                        (doubt_.first == doubt_.last ? "" : " to " + std::to_string(doubt_.last));
        if (interrupted() && !failure_) why.what = "interrupted: " + why.what;
        if (failure_) why.what += " (" + failure_->what + ")";
        std::string from = committed_ == 0 ? "-n 10" : "--from " + std::to_string(raw(last_) + 1);
        why.hint = "raftctl tail " + from;
        if (!options_.producer.empty())
            why.hint = again(true);  // goes on after what was committed
        else if (doubt_.first != 0)
            why.hint = "raftctl append --resolve " + std::to_string(doubt_.producer) + ":" +
                       std::to_string(doubt_.first) +
                       (doubt_.first == doubt_.last ? "" : "-" + std::to_string(doubt_.last));
        return fail_with_cluster(context_, connected_, why);
    }

    void resume_hint() {
        bool lines =
            options_.records.empty() && options_.files.size() == 1 && options_.framing == Framing::lines;
        if (!options_.producer.empty())
            note_hint(context_, again(true));
        else if (lines)
            note_hint(context_, "tail -n +" + std::to_string(committed_ + 1) + " " +
                                    shell_word(options_.files[0]) + " | raftctl append");
    }

    /// The line as it was typed, with or without --resume: for the same input once more.
    std::string again(bool resume) const {
        constexpr std::string_view kResume = " --resume", kCommand = " append";
        std::string line = context_.typed;
        if (const size_t at = line.find(kResume); at != std::string::npos) line.erase(at, kResume.size());
        if (resume) line.insert(line.find(kCommand) + kCommand.size(), kResume);
        return line;
    }

    /// The line as it was typed, for the LSN that the first record would get now.
    std::string expecting(Lsn next) const {
        std::string line = context_.typed;
        for (const char* between : {" ", "="}) {
            const std::string given = "--expect-lsn" + (between + std::to_string(options_.expect_lsn));
            if (const size_t at = line.find(given); at != std::string::npos)
                return line.replace(at, given.size(), "--expect-lsn " + std::to_string(raw(next)));
        }
        return line;
    }

    void summary_document() {
        const bool known = first_ != Lsn{};
        Json document = Json::object()
                            .add("records", committed_)
                            .add("batches", batches_)
                            .add("first_lsn", if_any(raw(first_)))
                            .add("last_lsn", known ? std::optional(raw(last_)) : std::nullopt);
        if (interrupted()) document.add("interrupted", true);
        if (producer_ != 0) document.add("producer", producer_);
        output_gone_ |= !print_json(document);
    }

    const Context& context_;
    const AppendOptions& options_;
    Connected& connected_;
    client::Client& client_;
    client::Limits limits_;
    Splitter splitter_;
    Batcher batcher_;
    std::string output_;
    bool output_gone_ = false;  // the LSNs can't be written; the records are appended all the same
    bool unread_ = false;       // nobody reads them
    bool given_up_ = false;     // nor did more input come: the rest of it isn't read
    uint64_t input_bytes_, taken_bytes_ = 0;
    Instant told_at_ = client_.now(), warn_at_ = told_at_ + seconds(1);
    uint64_t committed_ = 0, batches_ = 0, producer_ = 0;
    PassedOver passed_over_;
    Doubt doubt_;
    Lsn first_{}, last_{}, observed_{};
    std::optional<Error> failure_, input_error_;
};

Result<void> check_input(const AppendOptions& options) {
    if (options.input && options.records.size() > 1) {
        std::string records;
        for (const std::string& record : options.records) records += " " + shell_word(record);
        return error(Errc::bad_input, "`-` is standard input, and the other arguments are records",
                     "raftctl append --" + records);
    }
    if (!options.records.empty() && !options.files.empty())
        return error(Errc::bad_input, "records are given twice, as arguments and with --file",
                     "leave out one of them");
    return {};
}

Exit append(const Context& context, const AppendOptions& given) {
    if (auto input = check_input(given); !input) return fail(context, input.error());
    AppendOptions options = given;
    if (options.input) options.records.clear();
    if (!options.resolve.empty()) return resolve(context, options.resolve);
    if (options.resume && options.producer.empty())
        return fail(context,
                    error(Errc::bad_input, "--resume needs --producer NAME, to know whose records to skip",
                          "raftctl append --producer NAME --resume"));
    if (options.no_producer && !options.producer.empty())
        return fail(context, error(Errc::bad_input, "--producer and --no-producer can't be used together",
                                   "leave out one of them"));
    if (options.in_flight == 0) return fail(context, error(Errc::bad_input, "--in-flight needs at least 1"));
    auto bytes = bytes_of(options.files);
    if (!bytes) return fail(context, bytes.error());
    client::SessionOptions session;
    session.stop_at_failure = true;
    session.window_batches = options.in_flight;
    session.exactly_once = !options.no_producer;
    session.producer = options.producer;
    auto connected = connect(context, session);
    if (!connected) return connected.error();
    if (options.records.empty() && options.files.empty() && ::isatty(STDIN_FILENO) == 1)
        note(context, "each line that you type is a record; Ctrl-D ends");
    const Exit exit = AppendRun(context, options, *connected, *bytes).run();
    if (exit == Exit::done) mention_file(context, options.records);
    return exit;
}

}  // namespace

void add_append(Command& raftctl) {
    Command& command = raftctl.add(
        {.name = "append",
         .arguments = "[RECORD...]",
         .group = "everyday",
         .summary = "append records; prints their LSNs as they are committed",
         .examples = "raftctl append hello\nraftctl append --producer job --resume --file job.log"});
    AppendOptions& options = command.runs(append);
    command.data("RECORD", options.records, options.input,
                 "records, after `--` if one begins with a dash; default, or `-`: standard input, one per "
                 "line");
    command.text("--file F", options.files, "read records from this file");
    command.choice(
        "--format", options.framing, framings(),
        "lines (default), nul, raw (all input is one record), length (a big-endian u32 before each)");
    command.number("--batch N", options.batch,
                   "most records in a batch; default: as many as one read returns");
    command.duration("--linger DUR", options.linger, "how long a batch waits for more records; default 0");
    command.number("--in-flight N", options.in_flight, "most batches awaiting an answer; default 1024",
                   {1, 65536});
    command.text("--producer NAME", options.producer,
                 "append under this name; a later run under it continues there, and shuts this one out");
    command.flag("--resume", options.resume, "skip the records that this producer has already appended");
    command.flag("--no-producer", options.no_producer,
                 "never send again: after a lost connection, outcomes stay unknown");
    command.number("--expect-lsn LSN", options.expect_lsn,
                   "append only if the first record gets this LSN (else exit 7)", {1});
    command.text(
        "--resolve PRODUCER:SEQUENCE", options.resolve,
        "append nothing; say what became of a batch whose outcome was unknown (exit 5); 17:42-45 asks "
        "for several");
}

}  // namespace raftd::cli
