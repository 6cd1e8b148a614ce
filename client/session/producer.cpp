#include "client/session/producer.h"

#include "base/shell_quote.h"

namespace raftd::client {

std::shared_ptr<const Error> make_shared_error(Errc code, std::string message, std::string hint) {
    return std::make_shared<const Error>(error(code, std::move(message), std::move(hint)));
}

void Producer::request_open(Instant now) {
    if (state_ != State::unopened || now < retry_at_) return;
    state_ = State::opening;
    retry_at_ = kDistantPast;
    terminal_error_ = nullptr;

    queried_sequence_ = committed_max_ < unverified_max_ ? committed_max_ + 1 : 0;
    call_.start(queried_sequence_ != 0 ? query_producer_request({}, info_.id, queried_sequence_)
                                       : open_producer_request(options_.producer, info_.id, info_.epoch));
}

void Producer::mark_committed(uint64_t sequence) {
    committed_max_ = std::max(committed_max_, sequence);
    in_doubt_.erase(in_doubt_.begin(), in_doubt_.upper_bound(sequence));
}

void Producer::require_reopen() {
    if (state_ == State::open) state_ = State::unopened;
}

void Producer::on_fenced(uint64_t current_epoch, Instant now) {
    // An epoch that is not newer than this session's is no sign of another session.
    if (current_epoch <= info_.epoch) return require_reopen();

    // Each open request of this session whose response was lost may have raised the epoch by one. If those requests
    // explain the new epoch, adopt it. It may still be another session's if the producer is named.
    if (now >= unacknowledged_until_) unacknowledged_opens_ = 0;
    uint64_t epoch_delta = current_epoch - info_.epoch;
    if (epoch_delta <= unacknowledged_opens_) {
        unacknowledged_opens_ -= epoch_delta;
        is_contested_ |= is_named();
        info_.epoch = static_cast<uint32_t>(current_epoch);
        state_ = State::unopened;
        return;
    }

    state_ = State::fenced;
    std::string label = is_named() ? "producer " + options_.producer : "producer " + std::to_string(info_.id);
    terminal_error_ = make_shared_error(
        Errc::conflict, label + " was opened by another client (epoch " + std::to_string(current_epoch) +
                            "; this client has epoch " + std::to_string(info_.epoch) + "), so this client is fenced");
}

void Producer::expire() {
    if (is_named()) {
        state_ = State::expired;
        terminal_error_ = make_shared_error(
            Errc::conflict, "producer " + options_.producer + " has expired: it was closed, or was evicted while idle",
            "raftctl append --producer " + shell_quote(options_.producer) +
                " --resume, with the same input, continues after the last committed record");
        return;
    }

    state_ = State::unopened;
    info_ = {};
    next_sequence_ = 1;
    in_doubt_.clear();
    reported_unknown_max_ = unacknowledged_opens_ = 0;
}

bool Producer::on_frame(const io::Frame& frame, Instant now) {
    if (!call_.on_frame(frame, now)) return false;
    const auto response = call_.take_response();
    if (!response || state_ != State::opening) return true;

    if (queried_sequence_ != 0)
        on_query_response(*response, now);
    else
        on_open_response(*response, now);
    return true;
}

/// Compares the batch that has `queried_sequence_` with the one that this session has sent under that number.
void Producer::on_query_response(const LeaderResponse& response, Instant now) {
    call_.take_lost_attempts();  // A query does not raise the epoch.
    state_ = State::unopened;

    // An open request reports a lasting error, or else finds the unverified batches again.
    if (response.error) {
        unverified_max_ = 0;
        retry_at_ = now + options_.backoff_max;
        return;
    }

    const auto sent = in_doubt_.find(queried_sequence_);
    const bool is_own = sent != in_doubt_.end() && response.batch && response.batch->body_checksum == sent->second;
    if (is_own) return mark_committed(queried_sequence_);

    // Continuing could append duplicates. That includes the rare case that the cluster has forgotten the checksum.
    state_ = State::fenced;
    terminal_error_ = make_shared_error(Errc::conflict, "another client may have appended as producer " +
                                                            options_.producer + ", so this one is fenced");
}

/// Handles the response to a request to open the producer. The state returns to `unopened` if the request must be
/// repeated.
void Producer::on_open_response(const LeaderResponse& response, Instant now) {
    // A lost first open of an anonymous producer only creates another, unused producer, so it does not count.
    uint32_t lost = call_.take_lost_attempts();
    bool is_reopen = info_.id != 0;
    if (lost != 0 && (is_reopen || is_named())) {
        if (now >= unacknowledged_until_) unacknowledged_opens_ = 0;
        unacknowledged_opens_ += lost;
        unacknowledged_until_ = kNever;  // The session may be idle for long before it tries again.
    }

    // The appends need a definite answer, which another request gets.
    if (response.error && response.error->code == Errc::unknown) {
        state_ = State::unopened;
        return;
    }

    if (response.error) {
        state_ = is_reopen && response.error->code == Errc::not_found ? State::not_found : State::refused;
        terminal_error_ = std::make_shared<const Error>(*response.error);
        return;
    }

    // A reopened producer keeps its ID and gets the next epoch. If another open came first, the response reports a
    // newer epoch as `fenced`.
    const ProducerInfo& received = response.producer;
    bool is_valid =
        received.id != 0 && received.epoch != 0 && received.last_sequence != UINT64_MAX &&
        (!is_reopen || received.id == info_.id) &&
        (!is_reopen || (response.fenced ? received.epoch > info_.epoch : received.epoch == info_.epoch + 1));
    if (!is_valid) {
        state_ = State::unopened;
        retry_at_ = now + options_.backoff_max;
        return;
    }

    // If another session may have had an epoch, the new batches are verified, and the producer is then opened again.
    const bool may_be_shared = is_reopen && is_named() && (is_contested_ || response.fenced);
    if (may_be_shared) unverified_max_ = received.last_sequence;
    if (response.fenced) return on_fenced(received.epoch, now);
    if (committed_max_ < unverified_max_) {
        info_.epoch = received.epoch;
        state_ = State::unopened;
        return;
    }

    info_ = received;
    next_sequence_ = received.last_sequence + 1;
    committed_max_ = received.last_sequence;
    in_doubt_.clear();
    is_contested_ = false;
    unacknowledged_until_ = std::min(unacknowledged_until_, now + options_.timeout);
    state_ = State::open;
    just_opened_ = true;
}

}  // namespace raftd::client
