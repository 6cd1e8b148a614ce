#include "cli/records/trim_preview.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "client/locate.h"
#include "view/records.h"

namespace raftd::cli {
namespace {

/// Returns true if `cursor` has not read all of its records that are before the LSN `before`.
Result<bool> is_overtaken(Client& client, const Cursor& cursor, Lsn before) {
    if (cursor.topic.empty()) return as_lsn(cursor.position) < before;
    if (cursor.lag_records == 0 || cursor.is_trimmed) return cursor.is_trimmed;
    if (is_interrupted()) return error(Errc::failed, "interrupted; nothing was done");
    const auto next = client::find_record(client, cursor.scope(), cursor.position);
    if (next) return next->lsn < before;
    if (next.error().reason == Reason::no_topic) return false;
    return next.error();
}

}  // namespace

Result<Lsn> first_retained_lsn(Client& client, const RetentionPolicy& policy) {
    TRY(estimate, client::Admin(client).estimate_trim({}, policy.bytes.value_or(0)));
    const Lsn end = estimate.log.next_lsn;
    Lsn from = estimate.log.first_lsn;
    if (policy.bytes) from = std::max(from, estimate.keep_from);
    if (policy.records && raw(end) > *policy.records) from = std::max(from, end - *policy.records);
    if (const uint64_t age_ms = age_limit_ms(policy); age_ms != 0 && age_ms < estimate.time_ms) {
        TRY(first_recent, client.locate(Location::unix_ms(estimate.time_ms - age_ms)));
        from = std::max(from, as_lsn(first_recent));
    }
    return from;
}

Result<TrimEffect> predict_trim(Client& client, const ProposedTrim& trim) {
    Lsn before = trim.before, from{};
    bool is_released = trim.released_cursor.empty();
    TRY(cursors, client.cursors());
    for (const Cursor& cursor : cursors) {
        if (!cursor.hold || cursor.hold_expired) continue;
        if (cursor.name == trim.released_cursor) {
            from = as_lsn(cursor.position);
            is_released = true;
        } else {
            before = std::min(before, as_lsn(cursor.position));
        }
    }
    client::Admin admin(client);
    TRY(estimate, admin.estimate_trim(before));
    before = std::min(before, estimate.log.next_lsn);
    from = std::max(from, estimate.log.first_lsn);
    if (!is_released || before <= from) return TrimEffect{};
    uint64_t bytes = estimate.trimmable_bytes;
    if (from > estimate.log.first_lsn) {
        TRY(kept, admin.estimate_trim(from));
        bytes -= std::min(bytes, kept.trimmable_bytes);
    }
    std::string loss = fmt::format("remove about {}, LSN {} to {}", format_bytes(bytes), from, raw(before) - 1);
    TRY(checkpoints, client.checkpoints());
    Lsn newest = trim.checkpoint;
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.is_complete) newest = std::max(newest, checkpoint.upto);
    // The checkpoint becomes useless if the records that directly follow it are trimmed.
    if (newest != Lsn{} && newest + 1 < before) loss += fmt::format(", and the newest checkpoint, for LSN {}", newest);
    std::vector<Cursor> overtaken;
    for (const Cursor& cursor : cursors) {
        TRY(is_behind, is_overtaken(client, cursor, before));
        if (is_behind && (cursor.name != trim.released_cursor || !cursor.topic.empty())) overtaken.push_back(cursor);
    }
    // Only the first names are printed, so list the cursors that have not lost any records yet first.
    std::stable_partition(overtaken.begin(), overtaken.end(), [](const auto& cursor) { return !cursor.is_trimmed; });
    if (!overtaken.empty()) loss += ", and overtake " + format_overtaken_cursors(overtaken);
    return TrimEffect{std::move(loss), std::move(overtaken)};
}

Result<std::string> preview_trim(Client& client, const ProposedTrim& trim) {
    TRY(effect, predict_trim(client, trim));
    return effect.loss;
}

std::string format_overtaken_cursors(const std::vector<Cursor>& cursors) {
    constexpr size_t kNamesMax = 10;
    std::string text = format_count(cursors.size(), "cursor");
    for (size_t i = 0; i < std::min(cursors.size(), kNamesMax); ++i)
        text += fmt::format("{} {} ({} {}{})", i == 0 ? ':' : ',', escape_unprintable(cursors[i].name),
                            cursors[i].scope().unit(), cursors[i].position,
                            cursors[i].topic.empty() ? "" : " of " + cursors[i].topic);
    if (cursors.size() > kNamesMax) text += fmt::format(" and {} more", cursors.size() - kNamesMax);
    return text;
}

Json cursor_to_brief_json(const Cursor& cursor) {
    Json json = Json::object()
                    .add("name", cursor.name)
                    .add("lsn", cursor.topic.empty() ? std::optional(cursor.position) : std::nullopt);
    if (!is_utf8(cursor.name)) json.add("name_base64", view::encode_base64(as_bytes(cursor.name)));
    if (!cursor.topic.empty()) json.add("topic", cursor.topic).add("position", cursor.position);
    return json;
}

std::optional<Json> overtaken_cursors_json(const Result<TrimEffect>& effect) {
    if (!effect) return std::nullopt;
    Json list = Json::array();
    for (const Cursor& cursor : effect->overtaken) list.add(cursor_to_brief_json(cursor));
    return list;
}

std::optional<ExitCode> confirm(const Context& context, const ClusterConnection& connection,
                                const ConfirmOptions& confirm_options, const Result<std::string>& loss, Json details) {
    if (loss) return confirm(context, connection.cluster, confirm_options, *loss, "y", std::move(details));
    // A client without read permission cannot make the change either. Proceed, because the error from the
    // change itself names the required permission.
    if (loss.error().code == Errc::denied && !confirm_options.dry_run) return std::nullopt;
    return fail_with_cluster(context, connection, loss.error());
}

std::optional<ExitCode> confirm_trim(const Context& context, const ClusterConnection& connection,
                                     const ConfirmOptions& confirm_options, const Result<TrimEffect>& effect,
                                     Json details) {
    if (!effect) return confirm(context, connection, confirm_options, effect.error());
    return confirm(context, connection.cluster, confirm_options, effect->loss, "y",
                   details.add("overtaken_cursors", overtaken_cursors_json(effect)));
}

}  // namespace raftd::cli
