#include "cli/records/trim_preview.h"

#include <algorithm>
#include <set>

#include "base/format.h"
#include "base/pattern.h"
#include "base/text.h"
#include "cli/cluster/erasure.h"
#include "cli/cluster/retention_rules.h"
#include "cli/records/overtaken_cursors.h"
#include "client/operations.h"
#include "view/records.h"

namespace raftd::cli {
namespace {

/// Completes `loss` with the names of the cursors in `overtaken`.
TrimEffect make_trim_effect(std::string loss, std::vector<Cursor> overtaken) {
    // Only the first names are printed, so list the cursors that have not lost any records yet first.
    std::stable_partition(overtaken.begin(), overtaken.end(), [](const auto& cursor) { return !cursor.is_trimmed; });
    if (!overtaken.empty()) loss += ", and overtake " + format_overtaken_cursors(overtaken);
    return {std::move(loss), std::move(overtaken)};
}

}  // namespace

Result<Lsn> first_retained_lsn(Client& client, const RetentionPolicy& policy) {
    TRY(estimate, client::query_log(client::leader_of(client), {.keep_bytes = policy.bytes.value_or(0)}));
    const state::RetentionPolicy limits{policy.bytes.value_or(0), age_limit_ms(policy), policy.records.value_or(0)};

    state::LimitPositions log{.beyond_bytes = Lsn{estimate->keep_lsn()}, .end = Lsn{estimate->last_lsn() + 1}};
    if (limits.age_ms != 0 && limits.age_ms < estimate->time_ms()) {
        TRY(first_recent, client.locate(Location::unix_ms(estimate->time_ms() - limits.age_ms)));
        log.beyond_age = as_lsn(first_recent);
    }
    return std::max(Lsn{estimate->first_lsn()}, limits.trim_target(log).before);
}

Result<TrimEffect> predict_trim(Client& client, const ProposedTrim& trim) {
    // Holds limit the trim. The hold that is being released counts separately, because only the records that it alone
    // keeps are of interest.
    TRY(cursors, client.cursors());
    state::TrimLimit remaining{trim.before, {}}, released{trim.before, {}};
    for (const Cursor& cursor : cursors) {
        if (!cursor.hold) continue;
        state::TrimLimit& limit = cursor.name == trim.released_cursor ? released : remaining;
        limit.respect({cursor.name, as_lsn(cursor.position), cursor.hold_expired});
    }

    // The records from `from` up to `before`, exclusive, would be removed.
    Lsn before = remaining.lsn;
    Lsn from = trim.released_cursor.empty() ? Lsn{} : released.lsn;
    TRY(estimate, client::query_log(client::leader_of(client), {.before = before}));
    before = std::min(before, Lsn{estimate->last_lsn() + 1});
    from = std::max(from, Lsn{estimate->first_lsn()});
    if (before <= from) return TrimEffect{.loss = {}, .overtaken = {}, .hold = remaining};

    uint64_t bytes = estimate->below_bytes();
    if (from > Lsn{estimate->first_lsn()}) {
        TRY(kept, client::query_log(client::leader_of(client), {.before = from}));
        bytes -= std::min(bytes, kept->below_bytes());
    }
    std::string loss = fmt::format("remove about {}, LSN {} to {}", format_bytes(bytes), from, raw(before) - 1);

    TRY(checkpoints, client.checkpoints());
    Lsn newest = trim.checkpoint;
    for (const Checkpoint& checkpoint : checkpoints)
        if (checkpoint.is_complete) newest = std::max(newest, checkpoint.upto);
    const bool deletes_checkpoint = newest != Lsn{} && state::is_checkpoint_obsolete(newest, before);
    if (deletes_checkpoint) loss += fmt::format(", and the newest checkpoint, for LSN {}", newest);

    TRY(retention, client.retention());
    std::erase_if(cursors,
                  [&](const Cursor& cursor) { return cursor.name == trim.released_cursor && cursor.topic.empty(); });
    TRY(overtaken, find_overtaken_cursors(client, retention, std::move(cursors), before));

    TrimEffect effect = make_trim_effect(std::move(loss), std::move(overtaken));
    if (const std::string kept = describe_topic_policies(retention); !kept.empty()) effect.loss += "; " + kept;
    effect.hold = remaining;
    if (deletes_checkpoint) effect.checkpoint = newest;
    return effect;
}

Result<client::TrimOutcome> trim_as_previewed(Client& client, Lsn before, const Result<TrimEffect>& effect) {
    if (!effect || effect->hold.cursor.empty()) return client::request_trim(client, before);

    TRY(outcome, client::request_trim(client, effect->hold.lsn));
    if (outcome.held_by.empty() && outcome.result.first_lsn < before) outcome.held_by = effect->hold.cursor;
    return outcome;
}

namespace {

Result<TrimEffect> examine_topic_trim(Client& client, const Scope& scope, const TopicInfo& topic, Position before) {
    TRY(first, client.locate(Location::first(), scope));
    if (before <= first) return TrimEffect{};

    TRY(cursors, client.cursors());
    TRY(last, client::find_record(client, scope, before - 1));
    // If compaction has removed the last trimmed record and all later ones, any unread record may be among them.
    const Lsn end = last.lsn != Lsn{} ? last.lsn + 1 : topic.end_lsn;
    std::erase_if(cursors, [&](const Cursor& cursor) {
        if (!cursor.scope().is_pattern()) return cursor.topic != topic.name || cursor.position >= before;
        const Result<Pattern> pattern = Pattern::parse(cursor.topic);
        return !pattern || !pattern->covers(topic.name) || as_lsn(cursor.position) >= end;
    });

    const double share =
        static_cast<double>(before - first) / static_cast<double>(std::max(before, topic.next_position) - first);
    const auto bytes = static_cast<uint64_t>(share * static_cast<double>(topic.bytes));
    TrimEffect effect = make_trim_effect(
        fmt::format("remove {} {} from topic {}, position {} to {}", topic.has_gaps ? "up to" : "about",
                    format_bytes(bytes), topic.name, first, before - 1),
        std::move(cursors));
    effect.topic_end = end;
    return effect;
}

/// Returns true if `cursor` reads the entire log without protection and has records before `end` left to read.
bool is_exposed_to_gaps(const Cursor& cursor, Lsn end) {
    const bool is_protected = cursor.hold && !cursor.hold_expired;
    return cursor.scope().is_log() && !is_protected && !cursor.is_trimmed && as_lsn(cursor.position) < end;
}

TrimEffect with_gaps(TrimEffect effect, const std::string& cursors) {
    if (!effect.loss.empty()) effect.loss += "; --erase would also ";
    effect.loss += "make gaps in the entire log, which can stop " + cursors;
    return effect;
}

}  // namespace

Result<TrimEffect> predict_topic_trim(Client& client, const Scope& scope, Position before) {
    TRY(topic, client::find_topic(client, scope));
    if (before > topic.next_position)
        return error(Errc::not_found, Reason::beyond_end,
                     fmt::format("cannot trim before position {}: the next position of topic {} is {}", before,
                                 topic.name, topic.next_position));

    Result<TrimEffect> effect = examine_topic_trim(client, scope, topic, before);
    // An `admin` grant allows the trim, but neither reads nor a list of cursors, and a trim is the remedy for records
    // that cannot be repaired. In both cases, the user must still confirm the trim.
    if (effect || (effect.error().code != Errc::denied && effect.error().code != Errc::damaged)) return effect;
    return TrimEffect{
        fmt::format("remove the records before position {} from topic {}, even if cursors have not read them", before,
                    topic.name),
        {},
        false,
        topic.end_lsn};
}

Result<TrimEffect> predict_erasure(ClusterConnection& connection, TrimEffect effect) {
    TRY(unerased_end, find_unerased_end(connection));
    const Lsn end = std::max(unerased_end, effect.topic_end);
    if (end == Lsn{}) return effect;

    const auto cursors = connection.client.cursors();
    if (!cursors && cursors.error().code != Errc::denied) return cursors.error();
    effect.are_cursors_known &= cursors.has_value();
    if (!cursors) return with_gaps(std::move(effect), "its cursors");

    std::set<std::string> named;
    for (const Cursor& cursor : effect.overtaken)
        if (cursor.scope().is_log()) named.insert(cursor.name);
    std::vector<Cursor> exposed;
    for (const Cursor& cursor : *cursors)
        if (is_exposed_to_gaps(cursor, end) && !named.contains(cursor.name)) exposed.push_back(cursor);

    if (exposed.empty()) return effect;
    effect.overtaken.insert(effect.overtaken.end(), exposed.begin(), exposed.end());
    return with_gaps(std::move(effect), format_overtaken_cursors(exposed));
}

Result<std::string> preview_trim(Client& client, const ProposedTrim& trim) {
    TRY(effect, predict_trim(client, trim));
    return effect.loss;
}

std::string format_overtaken_cursors(const std::vector<Cursor>& cursors) {
    std::vector<std::string> items;
    for (const Cursor& cursor : cursors)
        items.push_back(fmt::format("{} ({} {}{})", escape_unprintable(cursor.name), cursor.scope().unit(),
                                    cursor.position, cursor.topic.empty() ? "" : " of " + cursor.topic));
    return format_count(cursors.size(), "cursor") + ": " + format_short_list(items);
}

Json cursor_to_brief_json(const Cursor& cursor) {
    Json json = Json::object()
                    .add("name", cursor.name)
                    .add("lsn", cursor.scope().is_topic() ? std::nullopt : std::optional(cursor.position));
    if (!is_utf8(cursor.name)) json.add("name_base64", view::encode_base64(as_bytes(cursor.name)));
    if (!cursor.topic.empty()) json.add("topic", cursor.topic);
    if (cursor.scope().is_topic()) json.add("position", cursor.position);
    return json;
}

std::optional<Json> overtaken_cursors_json(const Result<TrimEffect>& effect) {
    if (!effect || !effect->are_cursors_known) return std::nullopt;
    Json list = Json::array();
    for (const Cursor& cursor : effect->overtaken) list.add(cursor_to_brief_json(cursor));
    return list;
}

std::optional<Result<Report>> confirm_trim(const Context& context, const ClusterConnection& connection,
                                           const ConfirmOptions& confirm_options, const Result<TrimEffect>& effect,
                                           Json details) {
    if (!effect) return confirm(context, connection, confirm_options, effect.error());
    // Cleaning raises the gapless point past the records, and a restore needs the complete log up to its point.
    if (effect->topic_end != Lsn{})
        print_note(context,
                   "for all topics, later backups may be unable to restore a point before these records left the "
                   "disks; only earlier or continuous backups keep such points");
    return confirm(context, connection.cluster, confirm_options, effect->loss, "y",
                   details.add("overtaken_cursors", overtaken_cursors_json(effect)));
}

}  // namespace raftd::cli
