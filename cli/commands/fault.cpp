// `raftctl fault`: worsens the links of a test cluster's member, or makes it campaign.
#include <cmath>
#include <cstdio>

#include "cli/cluster/ask.h"
#include "cli/cluster/discover.h"
#include "cli/cluster/view.h"
#include "cli/text/flags.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

enum class FaultWord : uint8_t { show, disconnect, drop, delay, duplicate, timeout, reconnect, clear };

struct FaultOptions {
    FaultWord word = FaultWord::show;
    std::string node{};
    std::vector<std::string> to{}, from{};  // names of peers; neither: all, both ways
    double percent = 0;                     // of drop and duplicate
    Duration delay{}, lasts = seconds(60);
};

pb::FaultRequest::Kind kind_of(FaultWord word) {
    switch (word) {
        case FaultWord::show: return pb::FaultRequest::SHOW;
        case FaultWord::disconnect: return pb::FaultRequest::DISCONNECT;
        case FaultWord::drop: return pb::FaultRequest::DROP;
        case FaultWord::delay: return pb::FaultRequest::DELAY;
        case FaultWord::duplicate: return pb::FaultRequest::DUPLICATE;
        case FaultWord::timeout: return pb::FaultRequest::TIMEOUT;
        case FaultWord::reconnect: return pb::FaultRequest::RECONNECT;
        case FaultWord::clear: return pb::FaultRequest::CLEAR;
    }
    return pb::FaultRequest::SHOW;
}

const char* word_of(pb::FaultRequest::Kind kind) {
    switch (kind) {
        case pb::FaultRequest::DISCONNECT: return "disconnect";
        case pb::FaultRequest::DROP: return "drop";
        case pb::FaultRequest::DELAY: return "delay";
        case pb::FaultRequest::DUPLICATE: return "duplicate";
        default: return "?";
    }
}

std::string percent_text(uint32_t per_million) {
    char text[32];
    std::snprintf(text, sizeof text, "%g %%", per_million / 1e4);
    return text;
}

/// `n2: delay to n3 by 200 ms, 59 s left`.
std::string line_of(const std::string& node, const pb::FaultInForce& one) {
    std::string text = node + ": " + word_of(one.kind()) + (one.outgoing() ? " to " : " from ") +
                       (one.peer().empty() ? "all" : one.peer());
    if (one.per_million() != 0) text += " " + percent_text(one.per_million());
    if (one.delay_us() != 0)
        text += " by " + text_of_duration(microseconds(static_cast<int64_t>(one.delay_us())));
    return text + ", " + text_of_duration(milliseconds(static_cast<int64_t>(one.ends_in_ms()))) + " left\n";
}

std::string text_of(const std::string& node, FaultWord word, const pb::Faults& faults) {
    if (word == FaultWord::timeout)
        return node + " campaigns in term " + std::to_string(faults.term()) + "\n";
    std::string text;
    for (const pb::FaultInForce& one : faults.faults()) text += line_of(node, one);
    return text.empty() ? node + ": no faults\n" : text;
}

Json json_of(const std::string& node, const pb::Faults& faults) {
    Json list = Json::array();
    for (const pb::FaultInForce& one : faults.faults()) {
        list.add(Json::object()
                     .add("kind", word_of(one.kind()))
                     .add("direction", one.outgoing() ? "to" : "from")
                     .add("peer", if_any(one.peer()))
                     .add("percent", if_any(one.per_million() / 1e4))
                     .add("delay_ms", if_any(static_cast<double>(one.delay_us()) / 1e3))
                     .add("ends_in_ms", one.ends_in_ms()));
    }
    Json json = Json::object();
    json.add("node", node).add("term", faults.term()).add("faults", list);
    return json.add("lost", faults.lost()).add("late", faults.late()).add("doubled", faults.doubled());
}

Result<pb::Request> request_of(const FaultOptions& options) {
    pb::Request request;
    pb::FaultRequest& fault = *request.mutable_fault();
    fault.set_kind(kind_of(options.word));
    for (const std::string& name : options.to) fault.add_to(name);
    for (const std::string& name : options.from) fault.add_from(name);
    bool by_chance = options.word == FaultWord::drop || options.word == FaultWord::duplicate;
    if (by_chance && !(options.percent >= 1e-4 && options.percent <= 100))
        return error(Errc::bad_input, "PERCENT is above 0 and at most 100",
                     std::string("raftctl fault ") + word_of(fault.kind()) + " " + options.node + " 20");
    if (by_chance) fault.set_per_million(static_cast<uint32_t>(std::lround(options.percent * 1e4)));
    fault.set_delay_us(static_cast<uint64_t>(options.delay.ns / 1000));
    fault.set_for_ms(static_cast<uint64_t>(options.lasts.ns / 1'000'000));
    return request;
}

Exit worsen(const Context& context, const FaultOptions& options) {
    auto request = request_of(options);
    if (!request) return fail(context, request.error());
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    auto address = address_of(context, *found, options.node);
    if (!address) return fail(context, address.error());
    MemberAnswer answer = std::move(ask_each({*address}, *request, context.timeout).front());
    if (interrupted()) return Exit::interrupted;
    if (!answer.answer)
        return fail(
            context,
            or_denial(error(Errc::unreachable, options.node + " (" + *address + "): " + answer.failure,
                            "raftctl status")),
            {{*address, answer.failure}});
    if (!answer.answer->has_faults()) return fail(context, error_of(answer.answer->error()));
    const pb::Faults& faults = answer.answer->faults();
    if (context.output != Output::text)
        print_json(json_of(options.node, faults));
    else if (options.word == FaultWord::show || !context.quiet)
        write_text(text_of(options.node, options.word, faults));
    return finish_output(context, Exit::done);
}

/// One way to worsen a member's links.
struct FaultPart {
    FaultPart(Command& fault, FaultWord word, const CommandHelp& help)
        : command(fault.add(help)), options(command.runs(worsen, {.word = word})) {
        command.text("NODE", options.node, "the member whose links are affected").required();
    }
    void add_percent() {
        command.fraction("PERCENT", options.percent, "share of its messages, chosen at random").required();
    }
    void add_ways() {
        command.list("--to NAME", options.to, "only messages to these members; default: all, both ways");
        command.list("--from NAME", options.from, "only messages from these members");
    }
    void add_end() {
        add_ways();
        command.duration("--for DUR", options.lasts, "how long it lasts; 10ms to 1h, default 1m");
    }
    Command& command;
    FaultOptions& options;
};

}  // namespace

void add_fault(Command& raftctl) {
    Command& fault =
        raftctl.add({.name = "fault",
                     .arguments = "disconnect|drop|...",
                     .group = "diagnostics",
                     .summary = "inject network faults; test clusters only",
                     .examples = "raftctl fault disconnect n2 --to n1 --for 10s\nraftctl fault clear n2"});
    FaultPart(fault, FaultWord::disconnect,
              {.name = "disconnect",
               .summary = "drop all its messages, and refuse new connections",
               .examples = "raftctl fault disconnect n2\nraftctl fault disconnect n2 --to n1,n3 --for 10s"})
        .add_end();
    FaultPart(fault, FaultWord::reconnect,
              {.name = "reconnect",
               .summary = "end a disconnect",
               .examples = "raftctl fault reconnect n2\nraftctl fault reconnect n2 --from n1"})
        .add_ways();
    FaultPart drop(fault, FaultWord::drop,
                   {.name = "drop",
                    .summary = "drop some of its messages",
                    .examples = "raftctl fault drop n2 20\nraftctl fault drop n2 100 --to n1 --for 5s"});
    drop.add_percent();
    drop.add_end();
    FaultPart delay(fault, FaultWord::delay,
                    {.name = "delay",
                     .summary = "delay its messages, in order",
                     .examples = "raftctl fault delay n2 200ms\nraftctl fault delay n2 1s --from n1"});
    delay.command.duration("DELAY", delay.options.delay, "1us to 1m, each way").required();
    delay.add_end();
    FaultPart duplicate(
        fault, FaultWord::duplicate,
        {.name = "duplicate",
         .summary = "deliver some of its messages twice",
         .examples = "raftctl fault duplicate n2 30\nraftctl fault duplicate n2 100 --for 5s"});
    duplicate.add_percent();
    duplicate.add_end();
    FaultPart(fault, FaultWord::timeout,
              {.name = "timeout",
               .summary = "make it start an election at once, as if the leader had asked it to",
               .examples = "raftctl fault timeout n2\nraftctl fault timeout n2 -o json"});
    FaultPart(fault, FaultWord::clear,
              {.name = "clear",
               .summary = "end all faults at a member",
               .examples = "raftctl fault clear n2\nraftctl fault clear n2 -o json"});
    FaultPart(fault, FaultWord::show,
              {.name = "show",
               .summary = "show the faults at a member, and what they have done",
               .examples = "raftctl fault show n2\nraftctl fault show n2 -o json"});
}

}  // namespace raftd::cli
