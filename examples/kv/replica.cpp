#include "kv/replica.h"

#include <charconv>
#include <cstdio>

#include <raftd/base/try.h>
#include <raftd/base/uuid.h>

namespace kv {
namespace {

using raftd::Duration;
using raftd::Errc;
using raftd::Instant;
using raftd::Lsn;
using raftd::Result;
using namespace raftd::client;

constexpr size_t kPollBatchSize = 256;  // results or records per call

Json error_response(const std::string& message) { return {{"error", message}}; }

/// Returns the response for a refused append, which had no effect and never will.
Json refusal_response(const AppendResult& refused) {
    const bool is_client_error = refused.error && refused.error->code == Errc::bad_input;
    return error_response(is_client_error ? refused.error->message : "unavailable");
}

}  // namespace

Replica::Replica(Client client, ReplicaOptions options, uint64_t instance)
    : client_(std::move(client)),
      options_(std::move(options)),
      uploader_(options_.session),
      id_prefix_(raftd::to_hex(instance) + "-"),
      stagger_(instance % (options_.checkpoint_every / 4 + 1)) {}

Result<void> Replica::load() {
    TRY(loaded, load_newest(client_));
    store_ = std::move(loaded.store);
    applied_ = checkpoint_ = loaded.upto;
    next_checkpoint_ = applied_ + options_.checkpoint_every + stagger_;
    TailOptions tail_options;
    tail_options.from = StartPosition::lsn;
    tail_options.value = raw(applied_) + 1;
    tail_options.follow = true;
    tail_.reset();
    tail_.emplace(client_.tail(tail_options));
    return {};
}

void Replica::write(Command command, Callback callback) {
    const uint64_t number = ++last_number_;
    command.id = id_prefix_ + std::to_string(number);
    // The library resends the record after a lost connection, and the idempotent producer prevents
    // duplicates.
    const uint64_t ticket = client_.submit(serialize_command(command));
    if (ticket == 0) return callback(error_response("unavailable"));  // the send window is full, so nothing was queued
    tickets_.emplace(ticket, number);
    // Expire after the library's own timeout, because the library reports a more precise outcome.
    const Instant deadline = client_.now() + options_.session.timeout + raftd::seconds(1);
    writes_.emplace(number, Write{deadline, std::move(callback)});
}

void Replica::read(std::string key, Callback callback) {
    queued_reads_.push_back({std::move(key), client_.now() + options_.session.timeout, std::move(callback)});
}

Result<bool> Replica::turn() {
    poll_append_results();
    size_t applied_count = apply_records();
    poll_read_index();
    applied_count += apply_records();  // polling the other tail may have received more records
    complete_reads();
    expire_requests();
    if (tail_->has_ended()) TRY_VOID(reload_from_checkpoint());
    maybe_checkpoint();
    return applied_count > 0 || (read_index_tail_ && read_index_tail_->has_ended());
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
    AppendResult results[kPollBatchSize];
    const size_t count = client_.poll(results, Duration{});
    for (size_t i = 0; i < count; ++i) {
        auto it = tickets_.find(results[i].ticket);
        if (it == tickets_.end()) continue;
        if (results[i].outcome == Outcome::refused) complete_write(it->second, refusal_response(results[i]));
        if (results[i].outcome == Outcome::unknown) complete_write(it->second, error_response("unknown"));
        tickets_.erase(it);
    }
}

size_t Replica::apply_records() {
    raftd::client::Record records[kPollBatchSize];
    const size_t count = tail_->next(records, Duration{});
    for (size_t i = 0; i < count; ++i) {
        applied_ = records[i].lsn;
        auto command = parse_command(raftd::as_text(records[i].data));
        if (!command) continue;  // every kvd skips records from other programs
        const Json response = store_.apply(*command);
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
    if (read_index_tail_ && read_index_tail_->has_ended()) on_read_index();
    if (!read_index_tail_ && !queued_reads_.empty()) {
        unconfirmed_reads_.swap(queued_reads_);
        // This tail ends as soon as a leader has confirmed the commit LSN.
        TailOptions tail_options;
        tail_options.from = StartPosition::end;
        read_index_tail_.emplace(client_.tail(tail_options));
    }
    raftd::client::Record unused[1];
    if (read_index_tail_) read_index_tail_->next(unused, Duration{});
}

void Replica::on_read_index() {
    const bool is_confirmed = !read_index_tail_->failure().has_value();
    const Lsn upto{read_index_tail_->commit_lsn()};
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
    const Instant now = client_.now();
    while (!writes_.empty() && writes_.begin()->second.deadline < now)
        complete_write(writes_.begin()->first, error_response("unknown"));
    while (!confirmed_reads_.empty() && confirmed_reads_.front().read.deadline < now) {
        const Read read = std::move(confirmed_reads_.front().read);
        confirmed_reads_.pop_front();
        read.callback(error_response("unavailable"));
    }
}

/// Reloads the state after the tail has ended, usually because the next records were trimmed after a
/// checkpoint.
Result<void> Replica::reload_from_checkpoint() {
    const auto cause = tail_->failure();
    std::fprintf(stderr, "kvd: at LSN %llu: %s; starting from the newest checkpoint\n",
                 static_cast<unsigned long long>(raw(applied_)), cause ? cause->message.c_str() : "the tail ended");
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
