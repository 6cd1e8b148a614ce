#include "kv/replica.h"

#include <charconv>
#include <cstdio>
#include <utility>

#include "kv/try.h"

namespace kv {
namespace {

using namespace std::chrono_literals;
using raftd::AppendResult;
using raftd::Client;
using raftd::Errc;
using raftd::From;
using raftd::Lsn;
using raftd::Outcome;
using raftd::Result;

constexpr size_t kRecordsPerCallMax = 256;  // so that a long backlog does not delay the server's connections

Json error_response(const std::string& message) { return {{"error", message}}; }

/// Returns the response for a refused append, which had no effect and never will.
Json refusal_response(const AppendResult& refused) {
    const bool is_client_error = refused.error->code == Errc::bad_input;
    return error_response(is_client_error ? refused.error->message : "unavailable");
}

}  // namespace

Replica::Replica(Client client, ReplicaOptions options, uint64_t instance)
    : client_(std::move(client)),
      options_(std::move(options)),
      uploader_(options_.session),
      id_prefix_(std::to_string(instance) + "-"),
      stagger_(instance % (options_.checkpoint_every / 4 + 1)) {}

Result<void> Replica::load() {
    TRY(loaded, load_newest(client_));
    store_ = std::move(loaded.store);
    applied_ = checkpoint_ = loaded.upto;
    next_checkpoint_ = applied_ + options_.checkpoint_every + stagger_;
    // Only the records of topics leave gaps, and commands have no topic.
    tail_ = client_.tail(From::lsn(applied_ + 1), {.follow = true, .allow_gaps = true});
    return {};
}

void Replica::write(Command command, Callback callback) {
    const uint64_t number = ++last_number_;
    command.id = id_prefix_ + std::to_string(number);

    // The library resends the record after a lost connection, and the idempotent producer prevents
    // duplicates.
    const std::optional<raftd::Ticket> ticket = client_.submit(serialize_command(command));
    if (!ticket) return callback(error_response("unavailable"));  // the send window is full, so nothing was queued
    tickets_.emplace(*ticket, number);

    // Expire after the library's own timeout, because the library reports a more precise outcome.
    const Clock::time_point deadline = Clock::now() + options_.session.timeout + 1s;
    writes_.emplace(number, Write{deadline, std::move(callback)});
}

void Replica::read(std::string key, Callback callback) {
    queued_reads_.push_back({std::move(key), Clock::now() + options_.session.timeout, std::move(callback)});
}

Result<bool> Replica::turn() {
    poll_append_results();
    TRY(applied_first, apply_records());
    poll_read_index();
    TRY(applied_later, apply_records());  // polling the other tail may have received more records
    complete_reads();
    expire_requests();
    maybe_checkpoint();
    return applied_first + applied_later > 0 || (read_index_tail_ && read_index_tail_->has_ended());
}

void Replica::complete_write(uint64_t number, const Json& response) {
    auto it = writes_.find(number);
    if (it == writes_.end()) return;  // already completed
    const Callback callback = std::move(it->second.callback);
    writes_.erase(it);
    callback(response);
}

/// Completes writes that were refused or have an unknown outcome. Committed writes complete when they are
/// applied.
void Replica::poll_append_results() {
    for (const AppendResult& result : client_.poll(0ms)) {
        auto it = tickets_.find(result.ticket);
        if (it == tickets_.end()) continue;
        if (result.outcome == Outcome::refused) complete_write(it->second, refusal_response(result));
        if (result.outcome == Outcome::unknown) complete_write(it->second, error_response("unknown"));
        tickets_.erase(it);
    }
}

/// Applies the records that have arrived and returns their number.
Result<size_t> Replica::apply_records() {
    size_t count = 0;
    for (; count < kRecordsPerCallMax; ++count) {
        const auto next = tail_->next(0ms);
        if (!next) TRY_VOID(reload_from_checkpoint(next.error()));
        if (!next) break;
        if (!*next) {
            // The log may end with a gap, which reads must not wait for.
            if (const auto position = tail_->next_position()) applied_ = raftd::as_lsn(*position) - 1;
            break;
        }

        const raftd::Record& record = **next;
        applied_ = record.lsn;
        if (record.position) continue;  // a topic can delete its record before another kvd has read it
        auto command = parse_command(record.data);
        if (!command) continue;  // every kvd skips records from other programs
        const Json response = store_.apply(*command);

        // Only the server that submitted the command has a client that waits for the result.
        if (!command->id.starts_with(id_prefix_)) continue;
        uint64_t number = 0;
        const char* end = command->id.data() + command->id.size();
        std::from_chars(command->id.data() + id_prefix_.size(), end, number);
        complete_write(number, response);
    }
    return count;
}

/// Issues one ReadIndex request for all queued reads. The request starts after the reads arrived, so the
/// returned LSN covers every write that was acknowledged before them.
void Replica::poll_read_index() {
    if (read_index_tail_) {
        const bool is_confirmed = read_index_tail_->next(0ms).has_value();
        if (read_index_tail_->has_ended()) on_read_index(is_confirmed);
    }

    if (read_index_tail_ || queued_reads_.empty()) return;
    unconfirmed_reads_.swap(queued_reads_);
    // This tail ends as soon as a leader has confirmed the commit LSN. The first call to next() sends the request.
    read_index_tail_ = client_.tail(From::end());
    if (!read_index_tail_->next(0ms)) on_read_index(false);
}

void Replica::on_read_index(bool is_confirmed) {
    const Lsn upto = raftd::as_lsn(read_index_tail_->last_position().value_or(raftd::Position{}));
    read_index_tail_.reset();
    std::deque<Read> reads = std::exchange(unconfirmed_reads_, {});
    for (Read& read : reads) {
        if (is_confirmed)
            confirmed_reads_.push_back({upto, std::move(read)});
        else
            read.callback(error_response("unavailable"));
    }
}

void Replica::complete_reads() {
    while (!confirmed_reads_.empty() && confirmed_reads_.front().lsn <= applied_) {
        const Read read = std::move(confirmed_reads_.front().read);
        confirmed_reads_.pop_front();
        read.callback(store_.get(read.key));
    }
}

void Replica::expire_requests() {
    const Clock::time_point now = Clock::now();
    while (!writes_.empty() && writes_.begin()->second.deadline < now)
        complete_write(writes_.begin()->first, error_response("unknown"));

    while (!confirmed_reads_.empty() && confirmed_reads_.front().read.deadline < now) {
        const Read read = std::move(confirmed_reads_.front().read);
        confirmed_reads_.pop_front();
        read.callback(error_response("unavailable"));
    }
}

/// Reloads the state after the tail has failed, usually because the next records were trimmed after a
/// checkpoint.
Result<void> Replica::reload_from_checkpoint(const raftd::Error& cause) {
    std::fprintf(stderr, "kvd: at LSN %llu: %s; starting from the newest checkpoint\n",
                 static_cast<unsigned long long>(raw(applied_)), cause.message.c_str());
    auto loaded = load();
    if (!loaded && loaded.error().code != Errc::unavailable && loaded.error().code != Errc::unreachable) return loaded;

    // A checkpoint does not contain the results of the skipped writes, so their outcome is unknown.
    while (!writes_.empty()) complete_write(writes_.begin()->first, error_response("unknown"));
    return {};
}

void Replica::maybe_checkpoint() {
    if (auto newest = uploader_.poll_result()) {
        checkpoint_ = std::max(checkpoint_, *newest);
        const Lsn since = *newest == Lsn{} ? applied_ : checkpoint_;
        next_checkpoint_ = since + options_.checkpoint_every + stagger_;
    }

    if (options_.checkpoint_every == 0 || uploader_.is_busy() || applied_ < next_checkpoint_) return;
    uploader_.start(store_, applied_, checkpoint_);
}

}  // namespace kv
