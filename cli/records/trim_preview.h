// Previews the records that a trim, a retention policy or the release of a hold would remove, for a
// confirmation prompt. The preview does not account for records that are appended afterwards.
#pragma once

#include <string>
#include <vector>

#include "cli/cluster/confirm.h"
#include "cli/cluster/connect.h"
#include "client/retention.h"
#include "state/trim_rules.h"

namespace raftd::cli {

/// Returns the age limit of `policy` in milliseconds, or 0 if there is none.
inline uint64_t age_limit_ms(const RetentionPolicy& policy) {
    return policy.age ? static_cast<uint64_t>(policy.age->count()) : 0;
}

/// Returns the log sequence number (LSN) of the first record that `policy` would retain, or the LSN after the
/// last record if the policy would retain none. Earlier records in the same archive remain for as long as
/// that record does.
Result<Lsn> first_retained_lsn(Client& client, const RetentionPolicy& policy);

/// A trim whose effect preview_trim() describes.
struct ProposedTrim {
    Lsn before{};                   // remove the records before this LSN, as far as holds allow
    std::string released_cursor{};  // if set, count only the records that this cursor's hold retains
    Lsn checkpoint{};               // the LSN of a checkpoint that will exist by the time of the trim
};
/// The effect of a ProposedTrim.
struct TrimEffect {
    /// A description such as "remove about 193 MiB, LSN 1 to 2013", or empty if no record would be removed.
    std::string loss;
    /// The cursors that have not read all of the records that would be removed. `loss` also names them.
    std::vector<Cursor> overtaken;
    bool are_cursors_known = true;  // false if the client may not list them, or cannot read the records
    Lsn topic_end{};                // if records are removed from topics only, they precede this LSN
    state::TrimLimit hold{};        // where a trim of the log stops; `hold.cursor` is empty unless a hold stops it
    Lsn checkpoint{};               // the LSN of the newest checkpoint, if a trim of the log deletes that checkpoint
};
/// Returns the effect that `trim` would have on the current log and cursors.
Result<TrimEffect> predict_trim(Client& client, const ProposedTrim& trim);
/// Trims the log before `before`, but not beyond a hold that has limited the preview `effect`, even if that hold has
/// moved since. The result then names the hold.
Result<client::TrimOutcome> trim_as_previewed(Client& client, Lsn before, const Result<TrimEffect>& effect);
/// Returns the effect of trimming the topic `scope` before the position `before`. Fails with `not_found` if `before` is
/// after the topic's next position.
Result<TrimEffect> predict_topic_trim(Client& client, const Scope& scope, Position before);
/// Returns `effect` together with that of the erasure that follows it. The erasure makes gaps in the entire log at
/// once, so it overtakes the cursors of the log that have no hold and may not have read the erased records.
Result<TrimEffect> predict_erasure(ClusterConnection& connection, TrimEffect effect);
/// Returns the description of the effect that `trim` would have, or an empty string if no record would be removed.
Result<std::string> preview_trim(Client& client, const ProposedTrim& trim);

/// Describes `cursors` as in "2 cursors: audit (LSN 5), billing (LSN 9)". Names at most ten of them.
std::string format_overtaken_cursors(const std::vector<Cursor>& cursors);
/// Returns a JSON object with the name and LSN of `cursor`. For the cursor of a topic, the LSN is null, and the object
/// also has the topic and the position.
Json cursor_to_brief_json(const Cursor& cursor);
/// Returns the value of the JSON field `overtaken_cursors`: an array with cursor_to_brief_json() of each overtaken
/// cursor, or std::nullopt if they are unknown.
std::optional<Json> overtaken_cursors_json(const Result<TrimEffect>& effect);

/// Asks the user to confirm `effect`, the result of predict_trim(). Returns std::nullopt if the command may proceed,
/// and otherwise its result. The JSON output of --dry-run includes `details` and the field `overtaken_cursors`.
std::optional<Result<Report>> confirm_trim(const Context& context, const ClusterConnection& connection,
                                           const ConfirmOptions& confirm_options, const Result<TrimEffect>& effect,
                                           Json details = Json::object());

}  // namespace raftd::cli
