#include "client/session/producer.h"

namespace raftd::client {

std::shared_ptr<const Error> make_shared_error(Errc code, std::string message, std::string hint) {
    return std::make_shared<const Error>(error(code, std::move(message), std::move(hint)));
}
void Producer::request_open(Instant now) {
    if (state_ != State::unopened || now < retry_at_) return;
    state_ = State::opening;
    retry_at_ = kDistantPast;
    terminal_error_ = nullptr;
    call_.start(open_producer_request(options_.producer, info_.id, info_.epoch));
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

void Producer::on_foreign_batch() {
    state_ = State::fenced;
    terminal_error_ = make_shared_error(
        Errc::conflict, "another client has appended as producer " + options_.producer + ", so this one is fenced");
}

void Producer::expire() {
    if (is_named()) {
        state_ = State::expired;
        terminal_error_ = make_shared_error(
            Errc::conflict, "producer " + options_.producer + " has expired: it was closed, or was evicted while idle",
            "raftctl append --producer " + options_.producer +
                " --resume, with the same input, continues after the last committed record");
        return;
    }

    state_ = State::unopened;
    info_ = {};
    next_sequence_ = 1;
    in_doubt_max_ = reported_unknown_max_ = unacknowledged_opens_ = 0;
}

bool Producer::on_frame(const io::Frame& frame, Instant now) {
    if (!call_.on_frame(frame, now)) return false;
    if (auto response = call_.take_response()) on_open_response(*response, now);
    return true;
}

/// Handles the response to a request to open the producer. The state returns to `unopened` if the request must be
/// repeated.
void Producer::on_open_response(const LeaderResponse& response, Instant now) {
    if (state_ != State::opening) return;

    // A lost first open of an anonymous producer only creates another, unused producer, so it does not count.
    uint32_t lost = call_.take_lost_attempts();
    bool is_reopen = info_.id != 0;
    if (lost != 0 && (is_reopen || is_named())) {
        if (now >= unacknowledged_until_) unacknowledged_opens_ = 0;
        unacknowledged_opens_ += lost;
        unacknowledged_until_ = now + options_.timeout;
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

    // A lost open can explain another session's epoch, but not a batch that this session cannot have committed.
    // The other session may have appended the same input, so continuing after its batches would append duplicates.
    const bool may_be_shared = is_contested_ || (response.fenced && is_named());
    const bool has_foreign_batch = received.last_sequence > std::max(committed_max_, in_doubt_max_);
    if (is_reopen && may_be_shared && has_foreign_batch) return on_foreign_batch();

    if (response.fenced) return on_fenced(received.epoch, now);
    info_ = received;
    next_sequence_ = received.last_sequence + 1;
    committed_max_ = received.last_sequence;
    in_doubt_max_ = 0;
    state_ = State::open;
    just_opened_ = true;
}

}  // namespace raftd::client
