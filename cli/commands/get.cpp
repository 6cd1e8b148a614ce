// `raftctl get` prints the exact bytes of one record.
#include <unistd.h>

#include "base/format.h"
#include "cli/cluster/connect.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/data_output.h"
#include "cli/framework/flags.h"
#include "cli/records/location_argument.h"
#include "cli/records/read_options.h"
#include "cli/records/topic_scope.h"

namespace raftd::cli {
namespace {

struct GetOptions {
    std::string location;
    std::string topic;
    std::string key;
    DataEncoding data = DataEncoding::automatic;
    MetadataColumns columns;
    bool stale = false;
    Duration max_lag{};
    std::string node;
};

/// Returns the report of `record`, which `tail` has just returned. Formats only what is printed, because a record can
/// have megabytes.
Report report_record(const Context& context, const GetOptions& options, const Tail& tail, const Record& record) {
    if (context.is_json()) return Report::verbatim(last_record_to_json(tail, options.data) + "\n");

    // A program gets the exact bytes, but a terminal must not interpret them.
    const bool is_terminal = ::isatty(STDOUT_FILENO) != 0;
    std::string output;
    options.columns.write(output, record, {is_terminal ? Framing::lines : Framing::raw, false, is_terminal});

    Report report;
    if (record.is_tombstone) print_note(context, "the record is a tombstone, which deletes its key");
    return report.data(std::move(output));
}

/// Returns `failure` with a hint that names the `nearest` existing record, or that explains why there are no records.
Error with_nearest_hint(Client& client, const Scope& scope, Position nearest, bool stale, Error failure) {
    if (scope.is_pattern()) {
        failure.hint = fmt::format("raftctl tail{} --from first --with-lsn", topic_flag(scope));
        return failure;
    }

    // Without a nearest position, there has never been a record.
    if (nearest == Position{}) {
        failure.hint = fmt::format("raftctl append{} hello", topic_flag(scope));
        return failure;
    }

    // Suggest the nearest record, unless all records have been trimmed.
    failure.hint = fmt::format("raftctl get{} {}", topic_flag(scope), nearest);
    if (stale) return failure;  // --stale must work without a leader
    const auto first = client.locate(Location::first(), scope), end = client.locate(Location::end(), scope);
    if (!first || !end || *first != *end) return failure;
    failure.message = fmt::format("all records were trimmed; the next record will get {} {}", scope.unit(), *end);
    failure.hint = "raftctl retention show";
    if (!scope.is_log()) return failure;

    const auto log = client.retention();
    if (!log || !has_topic_policies(*log)) return failure;
    failure.message = fmt::format(
        "the log is trimmed before LSN {}, but topics with their own retention may have earlier records", *end);
    failure.hint = "raftctl tail --topic '*' --from first --with-lsn";
    return failure;
}

/// Explains why `tail`, which started at `from`, has ended without a record.
Error missing_record_error(Client& client, const Tail& tail, const Scope& scope, const Location& from, bool stale) {
    auto [cause, nearest] = client::Admin::ending(tail);
    if (const Lsn gap = client::Admin::first_gap(tail); !cause && gap != Lsn{} && from.number())
        cause = client::gap_error(gap);

    // If a read of one position ends without an error, the position exists, but its record does not.
    if (!cause && scope.is_topic() && from.number())
        return error(Errc::not_found, "compaction has removed the record",
                     fmt::format("raftctl tail{} --from {} --count 1", topic_flag(scope), *from.number()));
    if (!cause && scope.record_key())
        cause = from.count() ? no_value_error(scope, Lsn{}) : error(Errc::not_found, "the key has no such record");
    if (!cause) return error(Errc::not_found, "there is no such record");

    Error failure = *cause;
    if (failure.reason == Reason::gap)
        failure.hint = fmt::format("raftctl tail --from {} --count 1 --with-lsn", *from.number());
    if (failure.code != Errc::not_found || !failure.hint.empty()) return failure;
    return with_nearest_hint(client, scope, nearest, stale, std::move(failure));
}

/// Parses LOCATION. In a topic, a word that is not a location may have been meant as a key.
Result<ParsedLocation> parse_get_location(const GetOptions& options) {
    Result<ParsedLocation> location = parse_location_argument(options.location);
    if (location || !location.error().hint.empty()) return location;
    if (options.topic.empty() || !options.key.empty() || options.location.empty()) return location;
    return error(Errc::bad_input, location.error().message,
                 fmt::format("to read a key: raftctl get end{} --key={}", topic_flag(named_scope(options.topic)),
                             shell_quote(options.location)));
}

Result<Report> run_get(const Context& context, const GetOptions& options) {
    const DataOutputGuard guard(!context.is_json());
    const Scope named = keyed_scope(named_scope(options.topic), options.key);
    TRY_VOID(check_record_key(named));
    TRY_VOID(check_data_flag(context, options.data,
                             fmt::format("raftctl get{} {}", topic_flag(named), shell_quote(options.location))));
    TRY(location, parse_get_location(options));
    TRY(max_lag, parse_max_lag_ms(options.max_lag, options.stale, false));

    TRY(connection, connect(context, {}, options.stale ? Requirement::member : Requirement::leader));
    if (!options.node.empty()) TRY_VOID(check_member_running(connection, options.node));
    // The member that serves a read by key also looks up the topic.
    TRY(scope, named.record_key() ? Result<Scope>(named) : find_scope(connection.client, options.topic));
    if (!context.is_json()) connection.admin.omit_topic_names();

    // A get is a tail that ends with its first record.
    const Location from = client::in_scope(client::start_of_single_read(location), scope);
    TailOptions tail_options{.member = client::unless_zero(options.node), .topic = scope};
    if (from.number()) tail_options.to = from;
    tail_options.allow_gaps = true;  // omits a deleted record; `first` and a time mean the next record that exists
    if (scope.is_pattern()) tail_options.accepted_loss = Lsn{UINT64_MAX};  // the loss of other records does not matter
    if (options.stale) tail_options.max_staleness = to_max_staleness(max_lag);

    Tail tail = connection.client.tail(from, tail_options);
    while (!tail.has_ended()) {
        const auto record = tail.next(std::chrono::milliseconds(100));
        const bool is_tombstone = record && *record && (*record)->is_tombstone;
        if (is_tombstone && scope.record_key() && from.count())
            return with_nearest_hint(connection.client, scope, {}, options.stale,
                                     no_value_error(scope, (*record)->lsn));
        if (record && *record) return report_record(context, options, tail, **record);
        if (is_interrupted()) return interrupted_error();
    }

    return explain_failure(missing_record_error(connection.client, tail, scope, from, options.stale),
                           fmt::format("{} {}: ", location.number() ? scope.unit() : "location", options.location));
}

}  // namespace

void add_get(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "get",
                                               .arguments = "LOCATION",
                                               .group = "records",
                                               .summary = "print one record, byte for byte",
                                               .examples = "raftctl get 7\nraftctl get 7 -o json"});
    GetOptions& options = command.set_handler(run_get);
    command
        .add_string("LOCATION", options.location,
                    "the record's LSN (with --topic, its position), first, @TIME, -2h, or end for the last record")
        .required();
    Flag topic = add_topic_flag(
        command, options.topic,
        "read from this topic, or by LSN from the topics that match a pattern such as 'order/*'", Patterns::accepted);
    command
        .add_string("--key KEY", options.key,
                    "read by LSN among the records with this key; end is the key's value, whose LSN -o json shows")
        .needs(topic);

    add_data_flag(command, options.data);
    options.columns.add_flags(command);
    command.add_flag("--stale", options.stale, "read the member's local copy without contacting the leader");
    command.add_duration("--max-lag DUR", options.max_lag,
                         "with --stale, exit with code 4 if the member may be lagging by more than this duration");
    command.add_string("--member MEMBER", options.node, "read from this member");
}

}  // namespace raftd::cli
