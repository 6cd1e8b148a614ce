#include "client/session/producer.h"

#include "base/shell_quote.h"

namespace raftd::client {

std::shared_ptr<const Error> make_shared_error(Errc code, std::string message, std::string hint) {
    return std::make_shared<const Error>(error(code, std::move(message), std::move(hint)));
}

void Producer::request_open() {
    state_ = State::opening;
    terminal_error_ = nullptr;
    call_.start(open_producer_request(options_.producer, info_.id, info_.epoch, holder_));
}

void Producer::require_reopen() {
    if (state_ == State::open) state_ = State::unopened;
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
    reported_unknown_max_ = 0;
}

std::optional<LeaderResponse> Producer::take_response() {
    std::optional<LeaderResponse> response = call_.take_response();
    if (!response || state_ != State::opening) return std::nullopt;
    on_open_response(*response);
    return response;
}

/// Handles the response to a request to open the producer. The state returns to `unopened` if the request must be
/// repeated.
void Producer::on_open_response(const LeaderResponse& response) {
    // The appends need a definite answer, which another request gets.
    if (response.error && response.error->code == Errc::unknown) {
        state_ = State::unopened;
        return;
    }

    const bool is_reopen = info_.id != 0;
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
        state_ = State::refused;
        terminal_error_ = make_shared_error(Errc::failed, "the leader sent a malformed response");
        return;
    }

    // Below feature level 6 there is no holder, so a repeated reopening cannot be told from that of another session.
    if (response.fenced && is_named()) {
        state_ = State::fenced;
        terminal_error_ = make_shared_error(
            Errc::conflict, "producer " + options_.producer + (holder_ != 0 ? " was" : " was probably") +
                                " opened by another client (epoch " + std::to_string(received.epoch) +
                                "; this client has epoch " + std::to_string(info_.epoch) +
                                "), so this client is fenced");
        return;
    }

    info_ = received;
    holder_ = response.holder;
    next_sequence_ = received.last_sequence + 1;
    in_doubt_max_ = 0;
    state_ = State::open;
}

}  // namespace raftd::client
