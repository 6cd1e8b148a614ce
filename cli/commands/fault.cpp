// `raftctl fault` injects network faults into a member of a test cluster, or makes the member start an
// election.
#include <cmath>

#include "base/format.h"
#include "cli/cluster/query.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

using FaultKind = pb::FaultRequest::Kind;

struct FaultOptions {
    FaultKind action = pb::FaultRequest::SHOW;
    std::string node{};
    std::vector<std::string> to{}, from{};  // peer names; if both are empty, all peers in both directions
    double percent = 0;                     // for drop and duplicate
    Duration delay{}, duration = seconds(60);
};

const char* fault_kind_name(FaultKind kind) {
    switch (kind) {
        case pb::FaultRequest::DISCONNECT: return "disconnect";
        case pb::FaultRequest::DROP: return "drop";
        case pb::FaultRequest::DELAY: return "delay";
        case pb::FaultRequest::DUPLICATE: return "duplicate";
        default: return "?";
    }
}

/// Returns a line such as `n2: delay to n3 by 200 ms, 59 s left`.
std::string format_fault(const std::string& node, const pb::ActiveFault& fault) {
    std::string text = node + ": " + fault_kind_name(fault.kind()) + (fault.outgoing() ? " to " : " from ") +
                       (fault.peer().empty() ? "all" : fault.peer());
    if (fault.per_million() != 0) text += fmt::format(" {:g} %", fault.per_million() / 1e4);
    if (fault.delay_us() != 0) text += " by " + format_duration(microseconds(static_cast<int64_t>(fault.delay_us())));
    return text + ", " + format_duration(milliseconds(static_cast<int64_t>(fault.ends_in_ms()))) + " left\n";
}

std::string format_faults(const std::string& node, FaultKind action, const pb::Faults& faults) {
    if (action == pb::FaultRequest::TIMEOUT)
        return fmt::format("{} started an election in term {}\n", node, faults.term());
    std::string text;
    for (const pb::ActiveFault& fault : faults.faults()) text += format_fault(node, fault);
    return text.empty() ? node + ": no faults\n" : text;
}

Json faults_to_json(const std::string& node, const pb::Faults& faults) {
    Json list = Json::array();
    for (const pb::ActiveFault& fault : faults.faults()) {
        list.add(Json::object()
                     .add("kind", fault_kind_name(fault.kind()))
                     .add("direction", fault.outgoing() ? "to" : "from")
                     .add("peer", null_if_empty(fault.peer()))
                     .add("percent", null_if_empty(fault.per_million() / 1e4))
                     .add("delay_ms", null_if_empty(static_cast<double>(fault.delay_us()) / 1e3))
                     .add("expires_in_ms", fault.ends_in_ms()));
    }
    Json json = Json::object();
    json.add("node", node).add("term", faults.term()).add("faults", list);
    return json.add("dropped", faults.lost()).add("delayed", faults.late()).add("duplicated", faults.doubled());
}

Result<pb::Request> make_fault_request(const FaultOptions& options) {
    pb::Request request;
    pb::FaultRequest& fault = *request.mutable_fault();
    fault.set_kind(options.action);
    for (const std::string& name : options.to) fault.add_to(name);
    for (const std::string& name : options.from) fault.add_from(name);

    bool is_probabilistic = options.action == pb::FaultRequest::DROP || options.action == pb::FaultRequest::DUPLICATE;
    if (is_probabilistic && !(options.percent >= 1e-4 && options.percent <= 100))
        return error(Errc::bad_input, "PERCENT must be between 0.0001 and 100",
                     fmt::format("raftctl fault {} {} 20", fault_kind_name(fault.kind()), options.node));
    if (is_probabilistic) fault.set_per_million(static_cast<uint32_t>(std::lround(options.percent * 1e4)));

    fault.set_delay_us(static_cast<uint64_t>(options.delay.ns / 1000));
    fault.set_for_ms(static_cast<uint64_t>(options.duration.ms()));
    return request;
}

Result<Report> run_fault(const Context& context, const FaultOptions& options) {
    TRY(request, make_fault_request(options));
    TRY(cluster, find_cluster(context));
    TRY(response, query_named_member(context, cluster, options.node, request));
    if (!response.has_faults()) return decode_error(response.error());

    const pb::Faults& faults = response.faults();
    const std::string text = format_faults(options.node, options.action, faults);
    Report report(faults_to_json(options.node, faults));
    return options.action == pb::FaultRequest::SHOW ? report.text(text) : report.summary(text);
}

/// Declares a `fault` subcommand with its MEMBER argument, and provides the parameters that several subcommands
/// share.
struct FaultSubcommand {
    FaultSubcommand(Command& fault, FaultKind action, const CommandHelp& help)
        : command(fault.add_subcommand(help)), options(command.set_handler(run_fault, {.action = action})) {
        command.add_string("MEMBER", options.node, "the member whose links are affected").required();
    }
    void add_percent() {
        command.add_double("PERCENT", options.percent, "percentage of messages to affect, chosen at random").required();
    }
    void add_direction_flags() {
        command.add_list("--to MEMBER", options.to,
                         "affect only messages to these members; default: all, in both directions");
        command.add_list("--from MEMBER", options.from, "affect only messages from these members");
    }
    void add_direction_and_duration() {
        add_direction_flags();
        command.add_duration("--for DUR", options.duration, "duration of the fault; 10ms to 1h, default 1m");
    }
    Command& command;
    FaultOptions& options;
};

}  // namespace

void add_fault(Command& raftctl) {
    Command& fault =
        raftctl.add_subcommand({.name = "fault",
                                .arguments = "disconnect|drop|...",
                                .group = "diagnostics",
                                .summary = "inject network faults; test clusters only",
                                .examples = "raftctl fault disconnect n2 --to n1 --for 10s\nraftctl fault clear n2"});

    FaultSubcommand(fault, pb::FaultRequest::DISCONNECT,
                    {.name = "disconnect",
                     .summary = "drop all of a member's messages and refuse new connections",
                     .examples = "raftctl fault disconnect n2\nraftctl fault disconnect n2 --to n1,n3 --for 10s"})
        .add_direction_and_duration();
    FaultSubcommand(fault, pb::FaultRequest::RECONNECT,
                    {.name = "reconnect",
                     .summary = "undo a disconnect",
                     .examples = "raftctl fault reconnect n2\nraftctl fault reconnect n2 --from n1"})
        .add_direction_flags();

    FaultSubcommand drop(fault, pb::FaultRequest::DROP,
                         {.name = "drop",
                          .summary = "drop a percentage of a member's messages",
                          .examples = "raftctl fault drop n2 20\nraftctl fault drop n2 100 --to n1 --for 5s"});
    drop.add_percent();
    drop.add_direction_and_duration();

    FaultSubcommand delay(fault, pb::FaultRequest::DELAY,
                          {.name = "delay",
                           .summary = "delay a member's messages without reordering them",
                           .examples = "raftctl fault delay n2 200ms\nraftctl fault delay n2 1s --from n1"});
    delay.command.add_duration("DELAY", delay.options.delay, "delay in each direction; 1us to 1m").required();
    delay.add_direction_and_duration();

    FaultSubcommand duplicate(fault, pb::FaultRequest::DUPLICATE,
                              {.name = "duplicate",
                               .summary = "duplicate a percentage of a member's messages",
                               .examples = "raftctl fault duplicate n2 30\nraftctl fault duplicate n2 100 --for 5s"});
    duplicate.add_percent();
    duplicate.add_direction_and_duration();

    FaultSubcommand(fault, pb::FaultRequest::TIMEOUT,
                    {.name = "timeout",
                     .summary = "make a member start an election immediately, as in a leadership transfer",
                     .examples = "raftctl fault timeout n2\nraftctl fault timeout n2 -o json"});
    FaultSubcommand(fault, pb::FaultRequest::CLEAR,
                    {.name = "clear",
                     .summary = "clear all faults on a member",
                     .examples = "raftctl fault clear n2\nraftctl fault clear n2 -o json"});
    FaultSubcommand(fault, pb::FaultRequest::SHOW,
                    {.name = "show",
                     .summary = "show the active faults on a member",
                     .examples = "raftctl fault show n2\nraftctl fault show n2 -o json"});
}

}  // namespace raftd::cli
