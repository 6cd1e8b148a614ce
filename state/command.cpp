#include "state/command.h"

#include "base/format.h"
#include "base/topic.h"
#include "proto/control.pb.h"
#include "proto/gateways.h"
#include "proto/requests.h"
#include "state/owners.h"

namespace raftd::state {
namespace {

/// Returns the reason why a program with the levels up to `level_max` cannot apply an entry, or an empty string.
std::string find_unsupported(const EntryHeader& header, ByteView body, uint32_t level_max) {
    if (header.kind > EntryKind::command)
        return fmt::format("this version does not support entries of kind {}", static_cast<int>(header.kind));
    if (header.kind != EntryKind::command) return {};

    const pb::Command command = decode_command(body);
    if (!is_supported(command)) return "this version does not support the command";
    const uint32_t level = command.request().raise_feature().to();
    if (level <= level_max) return {};
    return fmt::format("the entry raises the feature level to {}, but this version only supports levels up to {}",
                       level, level_max);
}

}  // namespace

pb::Command command_of(const pb::Request& request) {
    pb::Command command;
    *command.mutable_request() = request;

    // The leader has already checked the precondition and authorized the caller, so the log need not carry these
    // fields.
    command.mutable_request()->clear_precondition();
    command.mutable_request()->clear_located_time_ms();
    command.mutable_request()->clear_caller();
    command.mutable_request()->clear_caller_permissions();
    command.mutable_request()->clear_charged_to();

    // The leader has already made the comparison, so a compare-and-set enters the log as an ordinary change.
    if (command.request().has_change_cursor()) command.mutable_request()->mutable_change_cursor()->clear_expected_lsn();

    // The other fields of an erasure only select what the response reports.
    if (request.has_erase()) {
        pb::EraseRequest& erase = *command.mutable_request()->mutable_erase();
        erase.Clear();
        erase.set_before(request.erase().before());
    }
    return command;
}

ChangeId change_id_of(const EntryHeader& header, const pb::Command& command) {
    return {header.term, command.precondition_serial() != 0 ? command.precondition_serial() : UINT64_MAX};
}

pb::Command decode_command(ByteView body) {
    pb::Command command;
    if (!command.ParseFromArray(body.data(), static_cast<int>(body.size()))) command.Clear();
    return command;
}

pb::Command limit_to_level(pb::Command command, uint32_t level) {
    if (level < proto::kTokenRotationLevel && command.request().has_change_tokens())
        command.mutable_request()->mutable_change_tokens()->clear_revoke_hashes();
    if (level >= kOwnershipLevel) return command;
    command.clear_cursor_writer();
    if (command.request().create_topics().settings().cleanup() == pb::TopicSettings::NONE)
        command.mutable_request()->mutable_create_topics()->mutable_settings()->clear_cleanup();
    if (command.request().change_settings().settings().cleanup() == pb::TopicSettings::NONE)
        command.mutable_request()->mutable_change_settings()->mutable_settings()->clear_cleanup();
    if (command.request().has_put_checkpoint()) command.mutable_request()->mutable_put_checkpoint()->clear_name();
    if (command.request().has_change_gateway()) command.mutable_request()->mutable_change_gateway()->clear_key_id();
    return command;
}

bool is_supported(const pb::Command& command) { return proto::properties_of(command.request()).is_command; }

Result<void> check_supported(ByteView entries, uint32_t level_max) {
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        const std::string problem = find_unsupported(*header, cursor.body(), level_max);
        if (!problem.empty())
            return error(Errc::too_new, fmt::format("cannot apply entry {}: {}", header->index, problem),
                         "use the version that wrote this log, or a later one");
    }
    return {};
}

bool is_within_bounds(const pb::Command& command) {
    return command.request().open_producer().name().size() <= stored_name_bytes_max(command.owner()) &&
           static_cast<size_t>(command.evict_size()) <= kEvictionsPerCommandMax;
}

Result<void> check_topic_count(int count) {
    if (static_cast<uint64_t>(count) <= kTopicsPerCommandMax) return {};
    return error(Errc::bad_input,
                 fmt::format("the request names {} topics, but the limit is {}", count, kTopicsPerCommandMax),
                 "split the request");
}

bool is_awaited_boundary(const EntryHeader& header, ByteView body) {
    if (header.kind != EntryKind::command) return false;
    const pb::Command command = decode_command(body);
    return command.request().has_take_snapshot() && command.trim_reason() != pb::Command::BYTES;
}

bool is_checkpoint_chunk(const EntryHeader& header, ByteView body) {
    return header.kind == EntryKind::command && decode_command(body).request().has_put_checkpoint();
}

}  // namespace raftd::state
