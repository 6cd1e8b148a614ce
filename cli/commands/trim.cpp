// `raftctl trim`: deletes the records before a log sequence number (LSN).
#include "base/format.h"
#include "cli/framework/flags.h"
#include "cli/records/cursor_hint.h"
#include "cli/records/trim_preview.h"

namespace raftd::cli {
namespace {

struct TrimOptions {
    uint64_t before = 0;  // --before LSN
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
    TRY(connection, connect(context));
    Client& client = connection.client;
    const auto effect = predict_trim_before(client, Lsn{options.before});
    if (auto exit = confirm_trim(context, connection, options.confirm, effect)) return *exit;
    auto result = client.trim(Lsn{options.before});
    if (!result) return fail_with_cluster(context, connection, result.error());
    if (effect && !effect->overtaken.empty())
        print_note(context, "warning: this trim overtakes " + format_overtaken_cursors(effect->overtaken));
    if (result->held_at && raw(*result->held_at) < options.before)
        return fail_with_cluster(context, connection,
                                 error(Errc::conflict,
                                       fmt::format("trimmed only the records before LSN {}: cursor {} holds the rest",
                                                   result->first_lsn, result->held_by),
                                       fmt::format("move the cursor with {}; omit --hold to release its hold",
                                                   cursor_set_command(result->held_by, "LSN"))));
    if (context.output == Output::text)
        write_summary(context, fmt::format("the first record is LSN {}\n", result->first_lsn));
    else
        print_json(Json::object()
                       .add("first_lsn", raw(result->first_lsn))
                       .add("overtaken_cursors", overtaken_cursors_json(effect)));
    return finish_output(ExitCode::success);
}

}  // namespace

void add_trim(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "trim",
                                               .arguments = "--before LSN",
                                               .group = "retention",
                                               .summary = "delete the records before an LSN",
                                               .examples = "raftctl trim --before 1042 --dry-run\n"
                                                           "raftctl trim --before 1042 --yes"});
    TrimOptions& options = command.set_handler(run_trim);
    command.add_number("--before LSN", options.before, "LSN of the first record to keep", {1}).required();
    command.add_confirm_flags(options.confirm);
}

}  // namespace raftd::cli
