#include "proto/requests.h"

#include <algorithm>
#include <functional>

#include "proto/control.pb.h"
#include "proto/gateways.h"

namespace raftd::proto {
namespace {

using enum DiskUse;

constexpr RequestProperties overwrite(DiskUse disk_use) {
    return {.is_command = true, .disk_use = disk_use, .needs_precondition = true, .is_overwrite = true};
}

constexpr RequestProperties large(RequestProperties properties) {
    properties.may_be_large = true;
    return properties;
}

constexpr RequestProperties removal(RequestProperties properties) {
    properties.is_removal = true;
    return properties;
}

bool acquires_name(const pb::OpenProducer& open) { return open.id() == 0 && !open.name().empty(); }

bool is_printable_ascii(char c) { return c >= ' ' && c <= '~'; }

bool only_removes(const pb::CommitOffsets& commit) {
    return std::ranges::all_of(commit.cursors(), [](const auto& cursor) { return cursor.lsn() == 0; });
}

RequestProperties properties_of_creation(const pb::CreateTopics& creation) {
    const bool is_read_only = creation.only_validates();
    return large({.is_command = true, .disk_use = growth, .is_creation = true, .is_read_only = is_read_only});
}

RequestProperties properties_of_settings_change(const pb::ChangeSettings& change) {
    RequestProperties properties = large(overwrite(recovery));
    properties.is_read_only = change.only_validates();
    return properties;
}

RequestProperties properties_of_cursor_change(const pb::CursorChange& change) {
    return {.is_command = true,
            .disk_use = change.op() == pb::CursorChange::REMOVE ? recovery : progress,
            .needs_precondition = true,
            .is_overwrite = change.op() != pb::CursorChange::ADVANCE || change.has_expected_lsn(),
            .is_removal = change.op() == pb::CursorChange::REMOVE};
}

}  // namespace

// The switch has no default, so that the compiler reports a request without a row.
#pragma GCC diagnostic push
#pragma GCC diagnostic error "-Wswitch"
RequestProperties properties_of(const pb::Request& request) {
    using Kind = pb::Request;
    switch (request.body_case()) {
        case Kind::kOpenProducer:
            return {
                .is_command = true, .disk_use = growth, .needs_precondition = acquires_name(request.open_producer())};
        case Kind::kCreateTopics: return properties_of_creation(request.create_topics());
        case Kind::kDeleteTopics: return large(removal({.is_command = true, .disk_use = recovery}));
        case Kind::kTrim: return {.is_command = true, .disk_use = recovery, .needs_precondition = true};
        case Kind::kDeleteCheckpoint: return removal({.is_command = true, .disk_use = recovery});
        case Kind::kTakeSnapshot: return {.is_command = true, .disk_use = recovery, .is_read_only = true};
        case Kind::kTrimTopic:
        case Kind::kErase:
        case Kind::kNoteClock:
        case Kind::kChangeGateway:
        case Kind::kKeep: return {.is_command = true, .disk_use = recovery};
        case Kind::kChangeRetention: return overwrite(recovery);
        case Kind::kCommitOffsets:  // the metadata of one offset can take 4 KiB
            return large(overwrite(only_removes(request.commit_offsets()) ? recovery : progress));
        case Kind::kChangeCursor: return properties_of_cursor_change(request.change_cursor());
        case Kind::kPutCheckpoint: return {.is_command = true, .may_be_large = true, .disk_use = growth};
        case Kind::kStoreGroups: return {.is_command = true, .may_be_large = true, .disk_use = progress};
        case Kind::kChangeSettings: return properties_of_settings_change(request.change_settings());
        case Kind::kChangeRule: return large(overwrite(recovery));  // the leader adds all rules' floors
        case Kind::kChangeTokens: return large(overwrite(request.change_tokens().put().empty() ? recovery : progress));
        case Kind::kCloseProducer: return removal({.is_command = true, .disk_use = growth});
        case Kind::kRaiseFeature: return {.is_command = true, .disk_use = growth};

        case Kind::kStatus:
        case Kind::kDump:
        case Kind::kPing:
        case Kind::kListMembers:
        case Kind::kGenesis:
        case Kind::kChangeMembers:
        case Kind::kTransferLeader:
        case Kind::kEvents:
        case Kind::kTimes:
        case Kind::kQueryProducer:
        case Kind::kFeatures:
        case Kind::kFault:
        case Kind::kRetention:
        case Kind::kGetTopics:
        case Kind::kCursors:
        case Kind::kCheckpoints:
        case Kind::kGatewayHeartbeat:
        case Kind::kTokens:
        case Kind::kSnapshots:
        case Kind::kChain:
        case Kind::kVerify:
        case Kind::kBeginBackup:
        case Kind::kReadBackup:
        case Kind::kEndBackup:
        case Kind::kListBackup:
        case Kind::kReadEntries:
        case Kind::BODY_NOT_SET: break;
    }
    return {};
}
#pragma GCC diagnostic pop

Error unknown_outcome(const Error& cause) {
    if (cause.code == Errc::unknown) return cause;
    const bool can_be_settled = cause.reason == Reason::cursor_moved || cause.reason == Reason::topic_exists;
    return error(Errc::unknown, can_be_settled ? cause.reason : Reason::none,
                 "the change may have taken effect: " + cause.message);
}

void set_caller(pb::Request& request, const Principal& caller) {
    request.set_caller(caller.name);
    request.set_caller_permissions(text_of(caller.permissions));
}

bool is_account_name(std::string_view name) {
    return !name.empty() && name.size() <= kCallerNameBytesMax && std::ranges::all_of(name, is_printable_ascii);
}

std::string account_name(std::string_view caller) {
    std::string name(caller.substr(0, kCallerNameBytesMax));
    std::ranges::replace_if(name, std::not_fn(is_printable_ascii), '?');
    return name;
}

Error other_pattern_error(std::string_view name, std::string_view pattern) {
    const std::string owner = pattern.empty() ? "the entire log" : "the pattern " + std::string(pattern);
    return error(Errc::conflict, "cursor " + std::string(name) + " belongs to " + owner,
                 pattern.empty() ? "omit the pattern, or use another cursor name"
                                 : "pass that pattern as the topic, or use another cursor name");
}

Result<void> check_checkpoint_name(std::string_view name, std::string_view series) {
    if (!is_plain_name(name))
        return error(Errc::bad_input, "a checkpoint requires a name of 1 to 64 letters, digits, `-`, `_` and `.`",
                     "pass your application's name");
    if (series.empty() || series == name) return {};
    return error(Errc::conflict, Reason::other_checkpoint,
                 "the cluster's checkpoints have the name " + std::string(series) + ", not " + std::string(name),
                 "only one application per cluster can use checkpoints; to change the name, delete all of them");
}

}  // namespace raftd::proto
