// `raftctl trim`: deletes the records before a location in the log.
#include "base/format.h"
#include "cli/framework/flags.h"
#include "cli/records/cursor_hint.h"
#include "cli/records/location_argument.h"
#include "cli/records/trim_preview.h"

namespace raftd::cli {
namespace {

struct TrimOptions {
    std::string before;
    ConfirmOptions confirm;
};

Result<TrimEffect> predict_trim_before(Client& client, Lsn before) {
    TRY(retention, client.retention());
    if (before > retention.next_lsn)
        return error(Errc::not_found,
                     fmt::format("cannot trim before LSN {}: the log's next LSN is {}", before, retention.next_lsn));
    return predict_trim(client, ProposedTrim{before});
}

Result<ExitCode> run_trim(const Context& context, const TrimOptions& options) {
    TRY(location, parse_location_argument(options.before, "raftctl trim"));
    TRY(connection, connect(context));
    Client& client = connection.client;
    const auto position = resolve_location(context, client, Scope(), location, options.before);
    if (!position) return fail_with_cluster(context, connection, position.error());
    const Lsn before = as_lsn(*position);
    const auto effect = predict_trim_before(client, before);
    if (auto exit = confirm_trim(with_resolved_location(context, options.before, *position), connection,
                                 options.confirm, effect, Json::object().add("before_lsn", before)))
        return *exit;
    auto result = client.trim(before);
    if (!result) return fail_with_cluster(context, connection, result.error());
    if (effect && !effect->overtaken.empty())
        print_note(context, "warning: this trim overtakes " + format_overtaken_cursors(effect->overtaken));
    if (result->held_at && *result->held_at < before)
        return fail_with_cluster(context, connection,
                                 error(Errc::conflict,
                                       fmt::format("cannot trim LSN {} or later records: cursor {} holds them",
                                                   result->first_lsn, result->held_by),
                                       fmt::format("move the cursor with {}; omit --hold to release its hold",
                                                   cursor_set_command(result->held_by, "LSN"))));
    if (context.output == Output::text)
        write_summary(context, fmt::format("the first record is LSN {}\n", result->first_lsn));
    else
        print_json(Json::object()
                       .add("before_lsn", before)
                       .add("first_lsn", raw(result->first_lsn))
                       .add("overtaken_cursors", overtaken_cursors_json(effect)));
    return finish_output(ExitCode::success);
}

}  // namespace

void add_trim(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "trim",
                                               .arguments = "--before LOCATION",
                                               .group = "retention",
                                               .summary = "delete the records before an LSN or a time",
                                               .examples = "raftctl trim --before -7d --dry-run\n"
                                                           "raftctl trim --before 1042 --yes"});
    TrimOptions& options = command.set_handler(run_trim);
    command
        .add_string("--before LOCATION", options.before,
                    "first record to keep: an LSN, first, @TIME or -2h; end deletes all records")
        .required();
    command.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
