// Client: trim, policy, cursors.
#include "client/client_impl.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {

Cursor decode_cursor(const pb::CursorInfo& source) {
    return {source.name(),           Lsn{source.lsn()}, source.hold(),
            source.hold_bytes_max(), source.set_ms(),   source.hold_over()};
}

RetentionInfo decode_retention(const pb::RetentionInfo& source) {
    return {{source.bytes(), source.age_ms(), source.records()},
            Lsn{source.first_lsn()},
            Lsn{source.last_lsn()},
            source.kept_bytes(),
            source.below_bytes(),
            Lsn{source.keep_lsn()},
            source.time_ms()};
}

std::string cursor_change_request(pb::CursorChange::Op op, std::string_view name, Lsn lsn) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(op);
    change.set_name(std::string(name));
    change.set_lsn(raw(lsn));
    return request.SerializeAsString();
}

}  // namespace

Result<std::shared_ptr<const pb::RetentionInfo>> Client::Impl::call_retention(std::string request) {
    TRY(response, call_leader(std::move(request), {}));
    if (response.retention) return response.retention;
    return error(Errc::failed, "a member gave another answer than asked for",
                 "compare the versions: raftctl version");
}

Result<TrimResult> Client::trim(Lsn before) {
    pb::Request request;
    request.mutable_trim()->set_before(raw(before));
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    TrimResult trimmed{Lsn{state->first_lsn()}, {}, state->held_by()};
    if (state->held_at() != 0) trimmed.held_at = Lsn{state->held_at()};
    return trimmed;
}

Result<RetentionInfo> Client::retention(Lsn before, uint64_t keep_bytes) {
    pb::Request request;
    request.mutable_retention()->set_before(raw(before));
    request.mutable_retention()->set_keep_bytes(keep_bytes);
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    return decode_retention(*state);
}

Result<RetentionInfo> Client::set_retention(const RetentionChange& change) {
    pb::Request request;
    pb::RetentionChange& update = *request.mutable_change_retention();
    if (change.bytes) update.set_bytes(*change.bytes);
    if (change.age_ms) update.set_age_ms(*change.age_ms);
    if (change.records) update.set_records(*change.records);
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    return decode_retention(*state);
}

Result<Cursor> Client::cursor(std::string_view name) {
    pb::Request request;
    request.mutable_cursors()->set_name(std::string(name));
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    if (state->cursors().empty())
        return error(Errc::not_found, "there is no cursor " + std::string(name), "raftctl cursor list");
    return decode_cursor(state->cursors(0));
}

Result<std::vector<Cursor>> Client::cursors() {
    pb::Request request;
    request.mutable_cursors();
    TRY(state, impl_->call_retention(request.SerializeAsString()));
    std::vector<Cursor> cursors;
    for (const pb::CursorInfo& info : state->cursors()) cursors.push_back(decode_cursor(info));
    return cursors;
}

Result<void> Client::change_cursor(std::string request) {
    TRY_VOID(impl_->call_retention(std::move(request)));
    return {};
}

Result<void> Client::set_cursor(const Cursor& cursor) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(pb::CursorChange::SET);
    change.set_name(cursor.name);
    change.set_lsn(raw(cursor.lsn));
    change.set_hold(cursor.hold);
    change.set_hold_bytes_max(cursor.hold_bytes_max);
    return change_cursor(request.SerializeAsString());
}

Result<void> Client::advance_cursor(std::string_view name, Lsn lsn) {
    return change_cursor(cursor_change_request(pb::CursorChange::ADVANCE, name, lsn));
}

Result<void> Client::delete_cursor(std::string_view name) {
    auto result = change_cursor(cursor_change_request(pb::CursorChange::REMOVE, name, Lsn{}));
    const auto scope = impl_->use_check.enter();
    // An attempt whose answer was lost may have removed it.
    const bool lost = impl_->session.leader_call().take_lost_attempts() != 0;
    if (!result && result.error().code == Errc::not_found && lost) return {};
    return result;
}

}  // namespace raftd::client
