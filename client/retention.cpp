// Client: trim, policy, cursors.
#include "client/client_parts.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {

Cursor cursor_of(const pb::CursorInfo& from) {
    return {from.name(),           Lsn{from.lsn()}, from.hold(),
            from.hold_bytes_max(), from.set_ms(),   from.hold_over()};
}

RetentionFacts facts_of(const pb::Retained& from) {
    return {{from.bytes(), from.age_ms(), from.records()},
            Lsn{from.first_lsn()},
            Lsn{from.last_lsn()},
            from.kept_bytes(),
            from.below_bytes(),
            Lsn{from.keep_lsn()},
            from.time_ms()};
}

std::string change_of(pb::CursorChange::Op op, std::string_view name, Lsn lsn) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(op);
    change.set_name(std::string(name));
    change.set_lsn(raw(lsn));
    return request.SerializeAsString();
}

}  // namespace

Result<std::shared_ptr<const pb::Retained>> Client::Parts::ask_retained(std::string request) {
    TRY(answer, ask(std::move(request), {}));
    if (answer.retained) return answer.retained;
    return error(Errc::failed, "a member gave another answer than asked for",
                 "compare the versions: raftctl version");
}

Result<Trimmed> Client::trim(Lsn before) {
    pb::Request request;
    request.mutable_trim()->set_before(raw(before));
    TRY(now, parts_->ask_retained(request.SerializeAsString()));
    Trimmed trimmed{Lsn{now->first_lsn()}, {}, now->held_by()};
    if (now->held_at() != 0) trimmed.held_at = Lsn{now->held_at()};
    return trimmed;
}

Result<RetentionFacts> Client::retention(Lsn before, uint64_t keep_bytes) {
    pb::Request request;
    request.mutable_retention()->set_before(raw(before));
    request.mutable_retention()->set_keep_bytes(keep_bytes);
    TRY(now, parts_->ask_retained(request.SerializeAsString()));
    return facts_of(*now);
}

Result<RetentionFacts> Client::set_retention(const RetentionChange& change) {
    pb::Request request;
    pb::RetentionChange& to = *request.mutable_change_retention();
    if (change.bytes) to.set_bytes(*change.bytes);
    if (change.age_ms) to.set_age_ms(*change.age_ms);
    if (change.records) to.set_records(*change.records);
    TRY(now, parts_->ask_retained(request.SerializeAsString()));
    return facts_of(*now);
}

Result<Cursor> Client::cursor(std::string_view name) {
    pb::Request request;
    request.mutable_cursors()->set_name(std::string(name));
    TRY(now, parts_->ask_retained(request.SerializeAsString()));
    if (now->cursors().empty())
        return error(Errc::not_found, "there is no cursor " + std::string(name), "raftctl cursor list");
    return cursor_of(now->cursors(0));
}

Result<std::vector<Cursor>> Client::cursors() {
    pb::Request request;
    request.mutable_cursors();
    TRY(now, parts_->ask_retained(request.SerializeAsString()));
    std::vector<Cursor> cursors;
    for (const pb::CursorInfo& one : now->cursors()) cursors.push_back(cursor_of(one));
    return cursors;
}

Result<void> Client::change_cursor(std::string request) {
    TRY_VOID(parts_->ask_retained(std::move(request)));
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
    return change_cursor(change_of(pb::CursorChange::ADVANCE, name, lsn));
}

Result<void> Client::delete_cursor(std::string_view name) {
    auto done = change_cursor(change_of(pb::CursorChange::REMOVE, name, Lsn{}));
    const auto scope = parts_->use.enter();
    // An attempt whose answer was lost may have removed it.
    const bool lost = parts_->session.question().take_lost() != 0;
    if (!done && done.error().code == Errc::not_found && lost) return {};
    return done;
}

}  // namespace raftd::client
