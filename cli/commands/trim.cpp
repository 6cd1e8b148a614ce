// `raftctl trim`: drops the records below an LSN.
#include "cli/cluster/loss.h"
#include "cli/text/flags.h"

namespace raftd::cli {
namespace {

struct TrimOptions {
    uint64_t before = 0;  // --before LSN
    Consent consent;
};

Result<std::string> loss_below(client::Client& client, Lsn before) {
    TRY(facts, client.retention());
    if (before > facts.last + 1)
        return error(Errc::not_found, "the last record is LSN " + std::to_string(raw(facts.last)));
    return loss_by(client, Trim{before});
}

Exit trim(const Context& context, const TrimOptions& options) {
    auto connected = connect(context);
    if (!connected) return connected.error();
    client::Client& client = connected->client;
    auto loss = loss_below(client, Lsn{options.before});
    if (auto ended = refused(context, *connected, options.consent, loss)) return *ended;
    auto done = client.trim(Lsn{options.before});
    if (!done) return fail_with_cluster(context, *connected, done.error());
    if (done->held_at && raw(*done->held_at) < options.before)
        return fail_with_cluster(
            context, *connected,
            error(Errc::conflict,
                  "trimmed only the records before LSN " + std::to_string(raw(done->first)) + ": cursor " +
                      done->held_by + " still needs the rest",
                  "raftctl cursor set " + shell_word(done->held_by) +
                      " LSN moves it; without --hold it keeps nothing"));
    if (context.output == Output::text)
        write_summary(context, "the first record is " + std::to_string(raw(done->first)) + "\n");
    else
        print_json(Json::object().add("first_lsn", raw(done->first)));
    return finish_output(context, Exit::done);
}

}  // namespace

void add_trim(Command& raftctl) {
    Command& command = raftctl.add({.name = "trim",
                                    .arguments = "--before LSN",
                                    .group = "retention",
                                    .summary = "delete the records before an LSN",
                                    .examples = "raftctl trim --before 1042 --dry-run\n"
                                                "raftctl trim --before 1042 --yes"});
    TrimOptions& options = command.runs(trim);
    command.number("--before LSN", options.before, "the first record to keep", {1}).required();
    command.consent(options.consent);
}

}  // namespace raftd::cli
