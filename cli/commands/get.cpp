// `raftctl get` prints the exact bytes of one record.
#include <unistd.h>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/framework/flags.h"
#include "cli/records/read_options.h"
#include "cli/records/topic_scope.h"
#include "view/position.h"

namespace raftd::cli {
namespace {

struct GetOptions {
    std::string lsn;  // a position if `topic` is set
    std::string topic;
    DataEncoding data = DataEncoding::automatic;
    bool stale = false;
    Duration max_lag{};
    std::string node;
};

ExitCode print_record(const Context& context, const GetOptions& options, const Tail& tail, const Record& record) {
    std::string output;
    if (context.output == Output::text) {
        bool is_terminal = ::isatty(STDOUT_FILENO) != 0;
        write_record(output, is_terminal ? Framing::lines : Framing::raw, as_bytes(record.data), is_terminal);
    } else {
        output = last_record_to_json(tail, options.data) + "\n";
    }
    write_stdout(output);
    return finish_output(ExitCode::success);
}

/// Returns `failure` with a hint that names the nearest existing record, or that explains an empty log.
Error record_not_found_error(Client& client, uint64_t nearest, bool stale, Error failure) {
    std::optional<RetentionInfo> log;
    if (!stale)  // --stale must work without a leader
        if (auto retention = client.retention()) log = *retention;
    const bool is_empty = nearest == 0 || (log && log->next_lsn == log->first_lsn);
    if (log && is_empty && nearest != 0)
        failure.message = fmt::format("all records were trimmed; the next record will get LSN {}", log->first_lsn);
    if (nearest == 0)
        failure.hint = "raftctl append hello";
    else
        failure.hint = is_empty ? "raftctl retention show" : "raftctl get " + std::to_string(nearest);
    return failure;
}

/// Returns a hint that names the topic's nearest existing record, or that explains an empty topic.
std::string nearest_position_hint(const TopicScope& scope, uint64_t nearest) {
    if (nearest == 0) return fmt::format("raftctl append{} hello", scope.flag());
    if (nearest >= scope.next_position) return "raftctl retention show";  // all records were trimmed
    return fmt::format("raftctl get{} {}", scope.flag(), nearest);
}

Result<ExitCode> run_get(const Context& context, const GetOptions& options) {
    const TopicScope named{{.name = options.topic}};
    TRY_VOID(check_data_flag(context, options.data,
                             fmt::format("raftctl get{} {}", named.flag(), shell_quote(options.lsn))));
    auto position = parse_position(options.lsn, 0);
    if (!position || position->kind != LogPosition::Kind::lsn)
        return error(
            Errc::bad_input,
            fmt::format("\"{}\" is not a valid {}: expected a positive integer", options.lsn, named.unit()),
            named.is_topic() ? fmt::format("raftctl tail{} --with-position", named.flag()) : "raftctl tail --with-lsn");
    TRY(max_lag, parse_max_lag_ms(options.max_lag, options.stale, false));
    TRY(connection, connect(context, {}, options.stale ? Requirement::member : Requirement::leader));
    if (!options.node.empty()) TRY_VOID(check_member_running(connection, options.node));
    const auto scope = find_scope(context, connection.client, options.topic);
    if (!scope) return fail_with_cluster(context, connection, scope.error());
    if (context.output == Output::text) connection.admin.omit_topic_names();
    TailOptions tail_options{.member = client::unless_zero(options.node)};
    if (options.stale) tail_options.max_staleness = to_max_staleness(max_lag);
    Tail tail =
        connection.client.tail(scope->start_at(position->value), scope->restrict(tail_options, Lsn{position->value}));
    while (!tail.has_ended()) {
        const auto record = tail.next(std::chrono::milliseconds(100));
        if (record && *record) return print_record(context, options, tail, **record);
        if (is_interrupted()) return ExitCode::interrupted;
    }
    const client::TailEnding ending = client::Admin::ending(tail);
    Error failure = ending.cause.value_or(error(Errc::not_found, "there is no such record"));
    if (failure.code == Errc::not_found && scope->is_topic() && failure.hint.empty())
        failure.hint = nearest_position_hint(*scope, ending.nearest);
    else if (failure.code == Errc::not_found && !scope->is_topic())
        failure = record_not_found_error(connection.client, ending.nearest, options.stale, std::move(failure));
    return fail_with_cluster(context, connection, failure, fmt::format("{} {}: ", scope->unit(), options.lsn));
}

}  // namespace

void add_get(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "get",
                                               .arguments = "LSN",
                                               .group = "records",
                                               .summary = "print one record, byte for byte",
                                               .examples = "raftctl get 7\nraftctl get 7 -o json"});
    GetOptions& options = command.set_handler(run_get);
    command.add_string("LSN", options.lsn, "LSN of the record, or its position with --topic").required();
    add_topic_flag(command, options.topic, "read from this topic");
    command.add_choice("--data", options.data, encoding_names(), "data encoding in JSON output: auto, text or base64");
    command.add_flag("--stale", options.stale, "read the member's local copy without contacting the leader");
    command.add_duration("--max-lag DUR", options.max_lag,
                         "with --stale, exit with code 4 if the member may be lagging by more than this duration");
    command.add_string("--member MEMBER", options.node, "read from this member");
}

}  // namespace raftd::cli
