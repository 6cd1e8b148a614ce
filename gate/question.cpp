// Cursors and producers: questions to the leader, each with its own call, and the answer as a document.
#include "conf/units.h"
#include "gate/appends.h"
#include "gate/exchange.h"
#include "gate/quotas.h"
#include "proto/client.h"
#include "proto/control.pb.h"

namespace raftd::gate {
namespace {

using client::LeaderAnswer;
using client::Resolution;

view::Json json_of(const pb::CursorInfo& cursor) {
    return view::Json::object()
        .add("name", cursor.name())
        .add("lsn", cursor.lsn())
        .add("hold", cursor.hold())
        .add("hold_max_bytes", view::if_any(cursor.hold_bytes_max()))
        .add("hold_over", cursor.hold_over())
        .add("set_ms", cursor.set_ms());
}

view::Json json_of(const client::ProducerFacts& facts) {
    return view::Json::object()
        .add("id", facts.id)
        .add("name", view::if_any(facts.name))
        .add("epoch", facts.epoch)
        .add("last_sequence", facts.last)
        .add("records", facts.records)
        .add("unsure", facts.unsure);
}

uint64_t id_in(const std::string& text) {
    const bool digits =
        !text.empty() && text.size() < 19 && text.find_first_not_of("0123456789") == std::string::npos;
    return digits ? std::stoull(text) : 0;
}

pb::Request change_request(const Call& call) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_name(call.item);
    change.set_op(call.route->does == Does::delete_cursor ? pb::CursorChange::REMOVE
                  : call.flag("advance")                  ? pb::CursorChange::ADVANCE
                                                          : pb::CursorChange::SET);
    change.set_lsn(call.number("lsn"));
    change.set_hold(call.flag("hold") || call.has("hold_max"));
    change.set_hold_bytes_max(conf::parse_bytes(call.text("hold_max")).value_or(0));
    request.set_caller(call.caller);
    return request;
}

/// Parses `TERM.SERIAL`. Returns false if `text` has a different form.
bool parse_precondition(std::string_view text, pb::Precondition& into) {
    const size_t dot = text.find('.');
    if (dot == std::string_view::npos) return false;
    into.set_term(id_in(std::string(text.substr(0, dot))));
    into.set_serial(id_in(std::string(text.substr(dot + 1))));
    return into.term() != 0 && into.serial() != 0;
}

/// Returns the `epoch` parameter. Saturates, because an epoch truncated to 32 bits could be the current one.
uint32_t epoch_in(const Call& call) {
    return static_cast<uint32_t>(std::min<uint64_t>(call.number("epoch"), UINT32_MAX));
}

std::string cursors_request(const std::string& name) {
    pb::Request request;
    request.mutable_cursors()->set_name(name);
    return request.SerializeAsString();
}

std::string retention_request() {
    pb::Request request;
    request.mutable_retention();
    return request.SerializeAsString();
}

class Question final : public Exchange {
public:
    Question(Context& context, io::HttpId id, const Call& call, const std::string& caller)
        : Exchange(context, id),
          call_(call),
          usage_(context.quotas, caller),
          leader_(context.session.another_question()),
          until_(context.clock.now() + context.timeout) {}
    ~Question() override { context_.session.close(leader_); }

    bool run(Instant now) override {
        if (is_detached_) return leader_.answered() || now >= until_;
        if (signer_ == nullptr) {
            if (context_.appends.signer() == nullptr)
                return now >= until_ &&
                       refuse(gate::problem_of(error(Errc::unreachable, context_.appends.trouble())));
            if (now >= until_)
                return refuse(gate::problem_of(
                    error(Errc::unavailable, "the request timed out in the gateway's queue")));
            if (!acquire_quota()) return false;
            signer_ = context_.appends.signer();
            if (const auto problem = start()) return refuse(*problem);
        }
        const auto answer = leader_.take();
        if (out_of_range_ && (answer || now >= until_)) {
            std::optional<uint64_t> first_lsn;
            if (answer && answer->retained) first_lsn = answer->retained->first_lsn();
            return refuse(cursor_range_problem(*out_of_range_, call_.number("lsn"), first_lsn));
        }
        if (!answer && now < until_) return false;
        if (!answer) {
            const auto why = leader_.why();
            leader_.drop();
            const Error cause = why ? *why : error(Errc::unavailable, "no leader answered");
            if (is_in_doubt()) return refuse_as_unknown(cause);
            return refuse(gate::problem_of(wrap_error(cause, Errc::unavailable, cause.what, cause.hint)));
        }
        if (receipt_) return resolve(*answer);
        if (answer->error) return handle_error(*answer);
        if (answer->fenced) return refuse_fenced(answer->producer);
        switch (call_.route->does) {
            case Does::open_producer:
                return this->answer(
                    json_of(answer->producer).add("key", signer_->make_key(answer->producer.id)));
            case Does::producer: return show_producer(*answer);
            case Does::cursors: return show_cursors(*answer);
            case Does::cursor: return show_cursor(*answer);
            case Does::retention: return show_retention(*answer);
            default: return done();
        }
    }
    Instant deadline() const override { return until_; }
    /// A change is dropped instead, because retrying it could overwrite the client's next change.
    bool detach() override {
        is_detached_ = true;
        return leader_.asking() && call_.route->method == "GET";
    }

private:
    /// Returns false if the request has to wait for earlier queries.
    bool acquire_quota() {
        if (call_.route->does == Does::cursors && usage_.held(Resource::cursor_lists) == 0 &&
            !usage_.acquire(Resource::cursor_lists, 1))
            return false;
        return usage_.acquire(Resource::queries, 1);
    }

    /// Sends a document that contains LSNs. Always returns true.
    bool answer_with_cluster(const view::Json& document) {
        context_.http.answer(id_, with_cluster({200, {{"Content-Type", "application/json"}}}),
                             document.line());
        return true;
    }

    /// Sends the first request to the leader, or returns the reason for not sending it.
    std::optional<Problem> start() {
        switch (call_.route->does) {
            case Does::open_producer: return start_open();
            case Does::producer: return start_query();
            case Does::close_producer:
                if (auto problem = signer_->check_key(id_in(call_.item), call_.text("key"))) return problem;
                leader_.ask(client::close_producer_request(id_in(call_.item), epoch_in(call_)));
                break;
            case Does::cursors: leader_.ask(cursors_request({})); break;
            case Does::cursor: leader_.ask(cursors_request(call_.item)); break;
            case Does::retention: leader_.ask(retention_request()); break;
            default: return start_change(change_request(call_));
        }
        return std::nullopt;
    }

    /// Sends `request` with the caller's precondition. Without one, the call obtains its own.
    std::optional<Problem> start_change(pb::Request request) {
        const std::string given = call_.text("precondition");
        if (given == "new") {
            request.mutable_precondition();
        } else if (!given.empty()) {
            if (auto problem = signer_->check_cluster("precondition", given)) return problem;
            if (!parse_precondition(given.substr(signer_->prefix().size()), *request.mutable_precondition()))
                return Problem{400, error(Errc::bad_input, "invalid value for `precondition`",
                                          "pass `new` or the value from a 412 response")};
        }
        leader_.ask(request.SerializeAsString());
        return std::nullopt;
    }

    std::optional<Problem> start_open() {
        const int reopens = call_.has("id") + call_.has("key") + call_.has("epoch");
        const bool is_valid =
            call_.has("name") ? reopens == 0 : reopens % 3 == 0 && !call_.has("precondition");
        if (!is_valid)
            return Problem{400,
                           error(Errc::bad_input, "invalid combination of parameters",
                                 "pass `name` with an optional `precondition`; or `id`, `key` and `epoch`; "
                                 "or no parameters")};
        if (reopens != 0)
            if (auto problem = signer_->check_key(call_.number("id"), call_.text("key"))) return problem;
        pb::Request request;
        request.ParseFromString(
            client::open_producer_request(call_.text("name"), call_.number("id"), epoch_in(call_)));
        request.set_caller(usage_.caller());
        return start_change(std::move(request));
    }

    std::optional<Problem> start_query() {
        if (call_.given.size() > 1)
            return Problem{400,
                           error(Errc::bad_input, "pass only one of `sequence`, `batches` and `receipt`")};
        const uint64_t id = id_in(call_.item);
        if (call_.has("receipt")) {
            if (auto problem = signer_->decode(id, call_.text("receipt"), receipt_.emplace())) return problem;
            // Reopening fences the batches that are still in flight, which makes the result final.
            leader_.ask(client::open_producer_request({}, id, 0));
        } else {
            leader_.ask(
                client::query_producer_request(id == 0 ? call_.item : "", id, call_.number("sequence")));
        }
        return std::nullopt;
    }

    /// Counts the receipt's committed records after the producer was reopened, then looks up their last LSN.
    bool resolve(const LeaderAnswer& response) {
        if (response.error && response.error->code != Errc::not_found)
            return refuse(gate::problem_of(*response.error));
        const bool is_reopened = !std::exchange(has_followed_up_, true);
        if (is_reopened && !response.error) last_sequence_ = response.producer.last;
        uint64_t committed = receipt_->committed, sequence = 0;
        for (const auto& batch : receipt_->unknown) {
            if (batch.sequence > last_sequence_) break;
            committed += batch.count;
            sequence = batch.sequence;
        }
        if (is_reopened && sequence != 0) {
            leader_.ask(client::query_producer_request({}, receipt_->producer, sequence));
            return false;
        }
        const char* outcome = response.error                                  ? "forgotten"
                              : sequence == 0                                 ? "never"
                              : sequence == receipt_->unknown.back().sequence ? "committed"
                                                                              : "partial";
        const uint64_t last_lsn =
            response.sequence ? raw(response.sequence->first) + response.sequence->count - 1 : 0;
        return answer(view::Json::object()
                          .add("outcome", outcome)
                          .add("committed", committed)
                          .add("last_lsn", view::if_any(last_lsn)));
    }

    bool done() {
        context_.http.answer(id_, {204}, {});
        return true;
    }

    /// Returns true if the request is a change and an attempt without a response may have taken effect.
    bool is_in_doubt() { return call_.route->method != "GET" && leader_.take_lost() != 0; }

    bool refuse_as_unknown(const Error& cause) {
        return refuse(
            gate::problem_of(error(Errc::unknown, "the change may have taken effect: " + cause.what)));
    }

    bool handle_error(const LeaderAnswer& response) {
        const Error& why = *response.error;
        // A retry would overwrite the newer change that the call detected, so the status is not 504.
        if (why.code == Errc::unknown) return refuse({424, why});
        if (is_in_doubt())
            return call_.route->method == "DELETE" && why.code == Errc::not_found ? done()
                                                                                  : refuse_as_unknown(why);
        const pb::Error& refusal = response.whole->error();
        if (!refusal.has_precondition()) return refuse_by(why);
        const std::string what = call_.text("precondition") == "new"
                                     ? "nothing was changed; this response contains a new precondition"
                                     : why.what;
        Problem problem{412, error(Errc::conflict,
                                   refusal.superseded() ? Reason::superseded : Reason::precondition_expired,
                                   what, "repeat the request with the value of `precondition`")};
        problem.texts.emplace_back("precondition", signer_->prefix() +
                                                       std::to_string(refusal.precondition().term()) + "." +
                                                       std::to_string(refusal.precondition().serial()));
        return refuse(problem);
    }

    /// An attempt of this very request may have raised the epoch: then the client hears of a doubt, as it
    /// would if the answer had been lost on the way to it.
    bool refuse_fenced(const client::ProducerFacts& now) {
        Problem problem = gate::problem_of(error(Errc::conflict, "producer " + std::to_string(now.id) +
                                                                     " was opened again: its epoch is " +
                                                                     std::to_string(now.epoch)));
        if (is_in_doubt()) return refuse_as_unknown(problem.error);
        problem.error.reason = Reason::fenced;
        problem.numbers = {{"epoch", now.epoch}, {"last_sequence", now.last}};
        return refuse(problem);
    }

    /// A place in the log that isn't there has the status that it has for readers.
    bool refuse_by(const Error& why) {
        Problem problem = gate::problem_of(why);
        // The leader's message names the gateway, but granting the gateway more would not help this caller.
        if (why.code == Errc::denied && call_.route->needs == Right::read && !call_.rights.admin)
            problem.error = denied({{}, {}, call_.rights, call_.caller}, Right::admin,
                                   "a cursor with a hold can be advanced only by an admin or by the client "
                                   "with the cursor's name");
        if (why.code == Errc::not_found && call_.route->does == Does::set_cursor) {
            if (why.reason == Reason::beyond_end)
                return refuse(cursor_range_problem(why, call_.number("lsn"), {}));
            out_of_range_ = why;
            leader_.ask(retention_request());  // The response contains the first LSN.
            return false;
        }
        return refuse(problem);
    }

    bool show_cursors(const LeaderAnswer& answer) {
        view::Json list = view::Json::array();
        if (answer.retained)
            for (const pb::CursorInfo& cursor : answer.retained->cursors()) list.add(json_of(cursor));
        return answer_with_cluster(view::Json::object().add("cursors", list));
    }
    bool show_cursor(const LeaderAnswer& answer) {
        if (answer.retained && !answer.retained->cursors().empty())
            return answer_with_cluster(json_of(answer.retained->cursors(0)));
        return refuse(
            gate::problem_of(error(Errc::not_found, "there is no cursor " + call_.item, "GET /v1/cursors")));
    }

    bool show_retention(const LeaderAnswer& answer) {
        if (!answer.retained)
            return refuse(gate::problem_of(error(Errc::failed, "the leader gave another answer")));
        const pb::Retained& now = *answer.retained;
        return answer_with_cluster(view::Json::object()
                                       .add("bytes", view::if_any(now.bytes()))
                                       .add("age_ms", view::if_any(now.age_ms()))
                                       .add("records", view::if_any(now.records()))
                                       .add("first_lsn", now.first_lsn())
                                       .add("last_lsn", now.last_lsn())
                                       .add("kept_records", now.last_lsn() + 1 - now.first_lsn())
                                       .add("kept_bytes", now.kept_bytes()));
    }

    /// Lists the latest batches. That takes a second query, because the first one finds the last sequence.
    bool show_batches(const LeaderAnswer& response) {
        if (!std::exchange(has_followed_up_, true) && response.producer.last != 0) {
            last_sequence_ = response.producer.last;
            const uint64_t count = std::min<uint64_t>(call_.number("batches"), proto::kProducerInFlightMax);
            leader_.ask(client::query_producer_request({}, response.producer.id, last_sequence_,
                                                       static_cast<uint32_t>(count - 1)));
            return false;
        }
        std::vector<client::BatchFacts> batches(response.before.rbegin(), response.before.rend());
        if (response.sequence) batches.push_back(*response.sequence);
        view::Json list = view::Json::array();
        uint64_t sequence = last_sequence_ - batches.size();
        for (const client::BatchFacts& batch : batches)
            list.add(view::Json::object()
                         .add("sequence", ++sequence)
                         .add("first_lsn", raw(batch.first))
                         .add("count", batch.count));
        return answer(json_of(response.producer).add("batches", list));
    }

    bool show_producer(const LeaderAnswer& answer) {
        const uint64_t sequence = call_.number("sequence");
        const client::ProducerFacts& facts = answer.producer;
        if (facts.id == 0 && id_in(call_.item) != 0 && !std::exchange(named_, true)) {
            leader_.ask(client::query_producer_request(call_.item, 0, 0));
            return false;
        }
        // Other programs may have given a producer a name of digits. Of a batch that would say something
        // about the wrong one.
        if (named_ && facts.id != 0 && sequence != 0)
            return refuse(gate::problem_of(error(
                Errc::conflict, "no producer has the id " + call_.item + ", but one has that name",
                "GET /v1/producers/" + std::to_string(facts.id) + "?sequence=" + std::to_string(sequence))));
        if (sequence == 0) {
            if (facts.id != 0)
                return call_.has("batches") ? show_batches(answer) : this->answer(json_of(facts));
            return refuse(gate::problem_of(error(Errc::not_found, "there is no producer " + call_.item,
                                                 "POST /v1/producers?name=NAME opens one")));
        }
        if (facts.id == 0 && id_in(call_.item) == 0)
            return refuse(gate::problem_of(error(Errc::not_found, "there is no producer " + call_.item,
                                                 "POST /v1/producers?name=NAME opens one")));
        const Resolution found = client::judge(answer, sequence);
        return this->answer(view::Json::object()
                                .add("producer", facts.id == 0 ? id_in(call_.item) : facts.id)
                                .add("sequence", sequence)
                                .add("outcome", word_of(found.fate))
                                .add("first_lsn", view::if_any(raw(found.first)))
                                .add("count", view::if_any(found.count)));
    }

    const Call call_;
    Quotas::Usage usage_;
    client::LeaderCall& leader_;
    const Instant until_;
    const Signer* signer_ = nullptr;  // null until the request has left the queue
    std::optional<Signer::Receipt> receipt_;
    bool has_followed_up_ = false;  // the first of two responses from the leader has been handled
    uint64_t last_sequence_ = 0;    // from that first response
    bool named_ = false;
    bool is_detached_ = false;
    std::optional<Error> out_of_range_;  // the leader's refusal, while the first LSN is being requested
};

}  // namespace

ExchangePtr make_question(Context& context, io::HttpId id, const Call& call, const std::string& caller) {
    return std::make_unique<Question>(context, id, call, caller);
}

}  // namespace raftd::gate
