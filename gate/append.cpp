// POST /v1/records. A body becomes one batch or a series of batches. A batch is sent before the body has
// ended only if the batch is full or the body has no declared length. The committed records are always a
// prefix of the body. Once any record may be committed, an error has a status that clients and proxies do not
// retry.
#include <algorithm>
#include <deque>

#include "gate/appends.h"
#include "gate/exchange.h"
#include "view/errors.h"
#include "view/records.h"

namespace raftd::gate {
namespace {

using client::Appended;
using client::GivenAppends;
using client::Outcome;
using client::Refusal;
using view::Framing;

/// Of one request: so many batches may be without outcome before more of its body is read.
constexpr size_t kBatchesAhead = 16;
/// A body up to this size is read even if the gateway is backlogged.
constexpr uint64_t kSmallBodyBytes = 64u << 10;
/// A series that a busy cluster keeps refusing is given up after this long without a commit.
constexpr Duration kBusyTimeout = seconds(300);

/// Records on their way into a batch; the reader's buffer is used again.
struct Gathered {
    std::string bytes;
    std::vector<size_t> ends;

    uint64_t body_bytes_with(ByteView record) const {
        return bytes.size() + record.size() + (ends.size() + 1) * 4;
    }
    void add(ByteView record) {
        bytes += as_text(record);
        ends.push_back(bytes.size());
    }
    client::Batch batch() const {
        std::vector<ByteView> records;
        size_t from = 0;
        for (size_t end : ends)
            records.push_back(as_bytes(std::string_view(bytes).substr(from, end - from))), from = end;
        return client::Batch::of(records);
    }
};

Framing framing_of(const Call& call) {
    const std::string word = call.text("format");
    return word == "lines"    ? Framing::lines
           : word == "nul"    ? Framing::nul
           : word == "length" ? Framing::length
                              : Framing::raw;
}

/// Returns the response for a refused batch.
Problem problem_of(const Appended& outcome) {
    Problem problem = gate::problem_of(*outcome.why);
    const auto observed = [&](Reason reason, const char* name) {
        problem.error.reason = reason;
        problem.numbers.emplace_back(name, raw(outcome.observed));
    };
    switch (outcome.refusal) {
        case Refusal::busy: problem.status = 429, problem.error.reason = Reason::busy; break;
        case Refusal::disk_full: problem.status = 507, problem.error.reason = Reason::disk_full; break;
        case Refusal::too_large: problem.status = 413, problem.error.reason = Reason::too_large; break;
        case Refusal::condition: problem.status = 412, observed(Reason::condition_failed, "next_lsn"); break;
        case Refusal::fenced: observed(Reason::fenced, "epoch"); break;
        case Refusal::out_of_order: observed(Reason::out_of_order, "last_sequence"); break;
        case Refusal::expired: problem.error.reason = Reason::producer_expired; break;
        case Refusal::reused: problem.error.reason = Reason::sequence_reused; break;
        case Refusal::other: break;
    }
    return problem;
}

class AppendExchange final : public Exchange {
public:
    AppendExchange(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request,
                   std::string caller)
        : Exchange(context, id),
          caller_(std::move(caller)),
          framing_(framing_of(call)),
          single_(!call.has("format")),
          body_bytes_(request.body_bytes),
          expect_(call.number("expect_lsn")),
          key_(call.text("key")),
          is_atomic_(call.flag("atomic") || call.has("producer")),
          until_(context.clock.now() + context.timeout),
          progress_at_(context.clock.now()) {
        const int given = call.has("producer") + call.has("epoch") + call.has("sequence") + call.has("key");
        if (given != 0 && given != 4)
            problem_ = Problem{400, error(Errc::bad_input,
                                          "`producer`, `key`, `epoch` and `sequence` must be given together",
                                          "POST /v1/producers returns the first three")};
        if (call.number("epoch") > UINT32_MAX)
            problem_ = Problem{400, error(Errc::bad_input, "invalid value for `epoch`: " + call.text("epoch"),
                                          "use the epoch that POST /v1/producers returned")};
        if (given != 0)
            number_ = {call.number("producer"), static_cast<uint32_t>(call.number("epoch")),
                       call.number("sequence")};
        // It would be an empty record, which hardly anybody means who sends no body.
        if (body_bytes_ && request.field("content-length").empty())
            problem_ = Problem{
                411, error(Errc::bad_input, "there is no body", "Content-Length: 0 appends an empty record")};
    }
    ~AppendExchange() override {
        for (const Submitted& submitted : open_) context_.appends.forget(submitted.ticket);
    }

    void take(io::HttpBody& piece) override {
        if (problem_) return;
        if (piece.fault != io::HttpFault::none) return fail_body(piece.fault);
        std::vector<ByteView> records;
        auto fed = splitter_->feed(as_bytes(piece.bytes), records);
        gather(records);
        if (fed && piece.last) {
            records.clear();
            fed = splitter_->finish(records);
            gather(records);
        }
        if (!fed && !problem_) problem_ = of_input(fed.error());
        all_read_ = piece.last;
        if (all_read_ && number_ && gathered_.ends.empty() && !problem_)
            problem_ =
                Problem{400, error(Errc::bad_input, "a batch with a sequence needs a record",
                                   "send nothing for an empty input, and use the sequence for the next one")};
        if (all_read_ && expect_ != 0 && gathered_.ends.empty() && !problem_)
            problem_ =
                Problem{400, error(Errc::bad_input, "an append with `expect_lsn` needs at least one record")};
        if (all_read_ || (!body_bytes_ && !is_atomic_)) close_batch();
        if (!all_read_ && !problem_) wants_more_ = true;
    }

    bool run(Instant now) override {
        if (!splitter_ && !problem_ && !begin(now)) return false;
        if (!all_read_ && !problem_ && now >= context_.appends.read_deadline())
            problem_ = gate::problem_of(error(Errc::unavailable, "the gateway is shutting down"));
        collect_outcomes(now);
        if (failure_ && open_.empty()) retry_or_fail(now);
        if (problem_) batches_.clear();
        if (!problem_ && !failure_) {
            submit_batches();
            read_more();
        }
        if (!open_.empty()) return false;
        if (problem_) return end_with_problem();
        return all_read_ && batches_.empty() && answer(document());
    }

    Instant deadline() const override {
        if (problem_ || all_read_) return kNever;
        return splitter_ ? context_.appends.read_deadline() : until_;
    }
    uint64_t buffered_bytes() const override {
        uint64_t bytes = gathered_.bytes.capacity() + gathered_.ends.capacity() * sizeof(size_t);
        for (const client::Batch& batch : batches_) bytes += batch.frame.size();
        for (const Submitted& submitted : open_) bytes += submitted.bytes;
        return bytes + (splitter_ ? splitter_->held_bytes() : 0);
    }

private:
    struct Submitted {
        uint64_t ticket;
        size_t bytes;
        client::Batch batch;  // kept only for a series, which may have to be submitted again
    };
    /// Collects the outcomes from the first batch that was not committed up to the last one submitted.
    struct Failure {
        Appended first;
        std::vector<client::Batch> batches = {};
        bool is_busy = false;
        bool is_temporary = true;
    };

    void collect_outcomes(Instant now) {
        for (; !open_.empty(); open_.pop_front()) {
            const auto outcome = context_.appends.take(open_.front().ticket);
            if (!outcome) return;
            if (outcome->outcome == Outcome::committed && !failure_) {
                add(*outcome);
                progress_at_ = now;
                continue;
            }
            if (!failure_) failure_ = Failure{*outcome};
            failure_->batches.push_back(std::move(open_.front().batch));
            failure_->is_busy |= outcome->refusal == Refusal::busy;
            failure_->is_temporary &=
                outcome->outcome == Outcome::refused && outcome->why->code == Errc::unavailable;
            if (outcome->outcome == Outcome::refused) continue;
            receipt_.producer = outcome->producer;
            receipt_.unknown.push_back({outcome->sequence, outcome->count});
        }
    }

    /// Queues a series again if it was refused only because of load. Otherwise fails the request.
    void retry_or_fail(Instant now) {
        const Failure failure = *std::exchange(failure_, std::nullopt);
        if (series_ && !problem_ && failure.is_busy && failure.is_temporary &&
            now < progress_at_ + kBusyTimeout) {
            batches_.insert(batches_.begin(), failure.batches.begin(), failure.batches.end());
            series_ = std::make_shared<client::BatchSeries>();
        } else {
            problem_ = problem_of(failure.first);
        }
    }

    void submit_batches() {
        if (!series_ && !batches_.empty() && (!all_read_ || batches_.size() > 1))
            series_ = std::make_shared<client::BatchSeries>();
        while (!batches_.empty() && open_.size() < kBatchesAhead) {
            // The other batches wait for the condition, because they go through a different session.
            if (conditional_ && count_ == 0 && !open_.empty()) return;
            client::Batch batch = std::move(batches_.front());
            batches_.pop_front();
            batch.series = series_;
            open_.push_back({0, batch.frame.size(), series_ ? batch : client::Batch()});
            open_.back().ticket = context_.appends.submit(std::move(batch), number_, caller_);
        }
    }

    /// Requests the next piece of the body, unless backpressure applies.
    void read_more() {
        if (!wants_more_ || !batches_.empty() || open_.size() >= kBatchesAhead) return;
        if (context_.appends.is_backlogged() && body_bytes_.value_or(UINT64_MAX) > kSmallBodyBytes) return;
        wants_more_ = false;
        context_.http.read(id_);
    }

    /// How large a record may be, a gate that was just started learns from the first member that answers.
    bool begin(Instant now) {
        const client::Limits* limits = context_.appends.limits();
        if (limits == nullptr) {
            if (now >= until_)
                problem_ = gate::problem_of(error(Errc::unreachable, context_.appends.trouble()));
            return now >= until_;
        }
        record_max_ = limits->record_bytes_max;
        batch_max_ = limits->batch_bytes_max;
        splitter_.emplace(framing_, record_max_);
        if (number_) problem_ = context_.appends.signer()->check_key(number_->producer, key_);
        if (single_ && body_bytes_.value_or(0) > record_max_) problem_ = over_limit(*body_bytes_);
        wants_more_ = true;
        return true;
    }

    Problem over_limit(uint64_t bytes) const {
        return Problem{
            413, error(Errc::bad_input, Reason::too_large,
                       "a record of " + std::to_string(bytes) + " bytes is over the limit of " +
                           std::to_string(record_max_),
                       "record_bytes_max under [log] in each member's raftd.toml allows more, up to 16MiB")};
    }

    /// Which record it is, and whether it is too long or cut off.
    Problem of_input(const Error& why) const {
        const bool too_long = why.reason == Reason::too_large;
        if (single_ && too_long) return over_limit(record_max_ + 1);
        Problem problem{too_long ? 413 : 400, why};
        if (framing_ == Framing::length)
            problem.error.hint = "format=length reads a big-endian u32 before each record";
        problem.numbers.emplace_back("record", splitter_->number());
        return problem;
    }

    void fail_body(io::HttpFault fault) {
        const bool slow = fault == io::HttpFault::too_slow;
        problem_ = Problem{slow ? 408 : 400, error(Errc::bad_input, slow ? "the body was sent too slowly"
                                                                         : "the body is malformed")};
    }

    void gather(const std::vector<ByteView>& records) {
        for (ByteView record : records) {
            if (problem_) return;
            if (!gathered_.ends.empty() && gathered_.body_bytes_with(record) > batch_max_) {
                if (is_atomic_) {
                    problem_ = Problem{
                        413, error(Errc::bad_input, Reason::too_large,
                                   "the records do not fit in one batch of " + std::to_string(batch_max_) +
                                       " bytes, which includes 4 bytes per record",
                                   "send fewer records per request")};
                    return;
                }
                close_batch();
            }
            gathered_.add(record);
        }
    }

    void close_batch() {
        if (gathered_.ends.empty() || problem_) return;
        batches_.push_back(gathered_.batch());
        batches_.back().expect = Lsn{std::exchange(expect_, 0)};
        gathered_ = {};
        if (!body_bytes_) gathered_.bytes.shrink_to_fit();  // a chunked upload may now stay idle for long
    }

    void add(const Appended& outcome) {
        if (count_ == 0) first_ = outcome.first;
        runs_ += count_ == 0 || outcome.first != last_ + 1;
        last_ = outcome.first == Lsn{} ? Lsn{} : outcome.last();
        count_ += outcome.count;
        ++batch_count_;
        term_ = outcome.term;
        timestamp_ms_ = outcome.timestamp_ms;
        repeated_ = outcome.repeated && number_;
    }

    view::Json document() const {
        const bool known = first_ != Lsn{};  // of a repetition, only the fate may be remembered
        view::Json json = view::Json::object();
        json.add("first_lsn", known ? std::optional(raw(first_)) : std::nullopt)
            .add("last_lsn", known ? std::optional(raw(last_)) : std::nullopt)
            .add("count", count_)
            .add("term", view::if_any(raw(term_)))
            .add("timestamp_ms", view::if_any(timestamp_ms_));
        if (repeated_) json.add("repeated", true);
        if (batch_count_ > 1) json.add("batches", batch_count_);
        if (runs_ > 1) json.add("interleaved", true);
        return json;
    }

    /// Returns the response for a request whose batches in `receipt_` may or may not be committed.
    Problem unknown_outcome(const Error& cause) {
        Problem problem{424, error(Errc::unknown, "the outcome of the append is unknown: " + cause.what)};
        const std::string producer = std::to_string(receipt_.producer);
        if (number_) {
            problem.status = 504;  // The sequence number makes a retry safe.
            problem.numbers = {{"producer", number_->producer}, {"sequence", number_->sequence}};
            problem.resolve = "POST /v1/producers?id=" + producer +
                              "&epoch=" + std::to_string(number_->epoch) + "&key=" + key_;
            problem.error.hint =
                "repeat the request; or send the request in `resolve`, compare `last_sequence`, and continue "
                "with the new `epoch`";
            return problem;
        }
        receipt_.committed = count_;
        uint64_t records = 0;
        for (const auto& batch : receipt_.unknown) records += batch.count;
        problem.numbers = {{"unknown", records}};
        problem.resolve =
            "GET /v1/producers/" + producer + "?receipt=" + context_.appends.signer()->encode(receipt_);
        problem.error.hint = "the request in `resolve` returns how many records were committed";
        return problem;
    }

    bool end_with_problem() {
        Problem problem = receipt_.unknown.empty() ? *problem_ : unknown_outcome(problem_->error);
        if (count_ > 0) {
            problem.error.what += "; the first " + std::to_string(count_) + " records are committed";
            if (last_ != Lsn{}) problem.numbers.emplace_back("last_lsn", raw(last_));
        }
        if (count_ > 0 && receipt_.unknown.empty()) {
            problem.texts.emplace_back("cause", view::http_error_code(problem.error));
            problem.status = 422;
            problem.error.reason = Reason::partially_committed;
            problem.error.code = Errc::failed;
            problem.retry_after_s = 0;
        }
        if (!number_) problem.numbers.emplace_back("committed", count_);
        return refuse(problem);
    }

    const std::string caller_;
    const Framing framing_;
    const bool single_;                         // the body is one record
    const std::optional<uint64_t> body_bytes_;  // nothing: it comes as it is made
    uint64_t expect_;                           // of the first record; 0: any
    const bool conditional_ = expect_ != 0;
    const std::string key_;
    const bool is_atomic_;  // the body must not be split into several batches
    const Instant until_;   // the cluster's limits must be known
    Instant progress_at_;   // the start of the request or its latest commit
    uint64_t record_max_ = 0, batch_max_ = 0;
    std::optional<view::Splitter> splitter_;
    std::optional<GivenAppends::Number> number_;
    Gathered gathered_;
    std::deque<client::Batch> batches_;  // not submitted yet
    std::deque<Submitted> open_;
    std::shared_ptr<client::BatchSeries> series_;  // null if the request is a single batch
    std::optional<Failure> failure_;
    Signer::Receipt receipt_;
    std::optional<Problem> problem_;
    bool all_read_ = false, wants_more_ = false;
    // Committed so far:
    Lsn first_{}, last_{};
    uint64_t count_ = 0, batch_count_ = 0, timestamp_ms_ = 0;
    uint32_t runs_ = 0;  // of LSNs without another's in between
    Term term_{};
    bool repeated_ = false;
};

}  // namespace

ExchangePtr make_append(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request,
                        const std::string& caller) {
    return std::make_unique<AppendExchange>(context, id, call, request, caller);
}

}  // namespace raftd::gate
