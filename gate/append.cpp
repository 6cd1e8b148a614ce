// POST /v1/records: a body becomes one batch or, where it is long, several in order. A batch goes out before
// the body has ended only if it is full, or if the sender doesn't say how long the body is, and so may be
// waiting. What follows a batch that wasn't committed isn't sent.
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

/// What a refusal means, and what it can be resolved with.
Problem problem_of(const Appended& outcome) {
    Problem problem = gate::problem_of(*outcome.why);
    const auto observed = [&](const char* word, const char* name) {
        problem.word = word;
        problem.numbers.emplace_back(name, raw(outcome.observed));
    };
    if (outcome.outcome == Outcome::unknown) {
        problem.status = 504;
        problem.error.code = Errc::unknown;
        problem.error.what = "the append may have landed or not: " + problem.error.what;
        problem.numbers = {{"producer", outcome.producer}, {"sequence", outcome.sequence}};
        problem.resolve = "GET /v1/producers/" + std::to_string(outcome.producer) +
                          "?sequence=" + std::to_string(outcome.sequence);
        problem.error.hint = problem.resolve + " says what became of it";
        return problem;
    }
    switch (outcome.refusal) {
        case Refusal::busy: problem.status = 429, problem.word = "busy"; break;
        case Refusal::disk_full: problem.status = 507, problem.word = "disk_full"; break;
        case Refusal::too_large: problem.status = 413, problem.word = "too_large"; break;
        case Refusal::condition: problem.status = 412, observed("condition_failed", "next_lsn"); break;
        case Refusal::fenced: observed("fenced", "epoch"); break;
        case Refusal::out_of_order: observed("out_of_order", "last_sequence"); break;
        case Refusal::expired: problem.word = "expired"; break;
        case Refusal::reused: problem.word = "sequence_reused"; break;
        case Refusal::other: break;
    }
    return problem;
}

class AppendExchange final : public Exchange {
public:
    AppendExchange(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request)
        : Exchange(context, id),
          framing_(framing_of(call)),
          single_(!call.has("format")),
          body_bytes_(request.body_bytes),
          expect_(call.number("expect_lsn")),
          until_(context.clock.now() + context.timeout) {
        const bool numbered = call.has("producer") || call.has("epoch") || call.has("sequence");
        const bool whole = call.has("producer") && call.has("epoch") && call.has("sequence");
        if (numbered && !whole)
            problem_ = Problem{400, error(Errc::bad_input, "producer, epoch and sequence go together",
                                          "POST /v1/producers?name=NAME gives the first two")};
        if (call.number("epoch") > UINT32_MAX)
            problem_ = Problem{400, error(Errc::bad_input, "epoch=" + call.text("epoch") + " is none",
                                          "POST /v1/producers?name=NAME gives it")};
        if (numbered)
            number_ = {call.number("producer"), static_cast<uint32_t>(call.number("epoch")),
                       call.number("sequence")};
        // It would be an empty record, which hardly anybody means who sends no body.
        if (body_bytes_ && request.field("content-length").empty())
            problem_ = Problem{
                411, error(Errc::bad_input, "there is no body", "Content-Length: 0 appends an empty record")};
    }
    ~AppendExchange() override {
        for (uint64_t ticket : open_) context_.appends.forget(ticket);
        context_.appends.release(held_);
    }

    void take(io::HttpBody& piece) override {
        if (problem_) return;
        if (piece.fault != io::HttpFault::none) return fail_body(piece.fault);
        if (!hold(piece.bytes.size())) return;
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
        if (all_read_ || (!body_bytes_ && !number_)) close_batch();
        if (!all_read_ && !problem_) wants_more_ = true;
    }

    bool run(Instant now) override {
        if (!splitter_ && !problem_ && !begin(now)) return false;
        while (!open_.empty()) {
            auto outcome = context_.appends.take(open_.front());
            if (!outcome) break;
            open_.pop_front();
            if (outcome->outcome != Outcome::committed) {
                broken_off_ = true;
                if (!problem_) problem_ = problem_of(*outcome);
            } else if (broken_off_) {
                after_ += outcome->count;
            } else {
                add(*outcome);
            }
        }
        if (problem_) batches_.clear();
        // If the condition fails, nothing of this request may land.
        const bool first_decides = conditional_ && count_ == 0 && !open_.empty();
        while (!batches_.empty() && !first_decides) {
            client::Batch& next = batches_.front();
            const uint64_t ticket = context_.appends.submit(next, number_);
            if (ticket == 0) break;
            open_.push_back(ticket);
            batches_.pop_front();
            if (conditional_ && count_ == 0) break;
        }
        if (wants_more_ && !problem_ && batches_.empty() && open_.size() < kBatchesAhead) {
            wants_more_ = false;
            const uint64_t kept = gathered_.bytes.size() + (splitter_ ? splitter_->kept_bytes() : 0);
            context_.appends.release(std::exchange(held_, kept) - kept);
            context_.http.read(id_);
        }
        if (!open_.empty()) return false;
        if (problem_) return end_with_problem();
        return all_read_ && batches_.empty() && answer(document());
    }

    Instant deadline() const override { return splitter_ ? kNever : until_; }
    uint64_t buffered_bytes() const override {
        uint64_t bytes = gathered_.bytes.capacity() + gathered_.ends.capacity() * sizeof(size_t);
        for (const client::Batch& batch : batches_) bytes += batch.frame.size();
        return bytes + (splitter_ ? splitter_->held_bytes() : 0);
    }

private:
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
        if (single_ && body_bytes_.value_or(0) > record_max_)
            problem_ = over_limit(*body_bytes_);
        else
            context_.http.read(id_);
        return true;
    }

    Problem over_limit(uint64_t bytes) const {
        Problem problem{
            413, error(Errc::bad_input,
                       "a record of " + std::to_string(bytes) + " bytes is over the limit of " +
                           std::to_string(record_max_),
                       "record_bytes_max under [log] in each member's raftd.toml allows more, up to 16MiB")};
        problem.word = "too_large";
        return problem;
    }

    /// Which record it is, and whether it is too long or cut off.
    Problem of_input(const Error& why) const {
        const bool too_long = why.what.find("over the limit") != std::string::npos;
        if (single_ && too_long) return over_limit(record_max_ + 1);
        Problem problem{too_long ? 413 : 400, why};
        if (too_long) problem.word = "too_large";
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

    bool hold(uint64_t bytes) {
        if (context_.appends.hold(bytes)) {
            held_ += bytes;
            return true;
        }
        problem_ = Problem{429, error(Errc::unavailable, "too many appends wait here already")};
        problem_->word = "busy";
        problem_->retry_after_s = 1;
        return false;
    }

    void gather(const std::vector<ByteView>& records) {
        for (ByteView record : records) {
            if (problem_) return;
            if (!gathered_.ends.empty() && gathered_.body_bytes_with(record) > batch_max_) {
                if (number_) {
                    problem_ = Problem{413, error(Errc::bad_input,
                                                  "what has one sequence is one batch, of " +
                                                      std::to_string(batch_max_) + " bytes at most",
                                                  "send fewer records with each sequence")};
                    problem_->word = "too_large";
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
        last_ = outcome.last();
        count_ += outcome.count;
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
        if (runs_ > 1) json.add("interleaved", true);
        return json;
    }

    bool end_with_problem() {
        if (!single_ && !number_) {
            problem_->error.what += "; " + std::to_string(count_) + " records before it are committed";
            problem_->numbers.emplace_back("committed", count_);
            if (count_ > 0) problem_->numbers.emplace_back("last_lsn", raw(last_));
            if (after_ > 0) {
                problem_->error.what += ", and " + std::to_string(after_) + " after it";
                problem_->numbers.emplace_back("committed_after", after_);
            }
        }
        return refuse(*problem_);
    }

    const Framing framing_;
    const bool single_;                         // the body is one record
    const std::optional<uint64_t> body_bytes_;  // nothing: it comes as it is made
    uint64_t expect_;                           // of the first record; 0: any
    const bool conditional_ = expect_ != 0;
    const Instant until_;  // the cluster's limits must be known
    uint64_t record_max_ = 0, batch_max_ = 0;
    std::optional<view::Splitter> splitter_;
    std::optional<GivenAppends::Number> number_;
    Gathered gathered_;
    std::deque<client::Batch> batches_;  // not submitted yet
    std::deque<uint64_t> open_;          // tickets
    std::optional<Problem> problem_;
    bool all_read_ = false, wants_more_ = false;
    uint64_t held_ = 0;
    bool broken_off_ = false;  // a batch wasn't committed
    uint64_t after_ = 0;       // records that were sent with it and are committed all the same
    // Committed so far:
    Lsn first_{}, last_{};
    uint64_t count_ = 0, timestamp_ms_ = 0;
    uint32_t runs_ = 0;  // of LSNs without another's in between
    Term term_{};
    bool repeated_ = false;
};

}  // namespace

ExchangePtr make_append(Context& context, io::HttpId id, const Call& call, const io::HttpRequest& request) {
    return std::make_unique<AppendExchange>(context, id, call, request);
}

}  // namespace raftd::gate
