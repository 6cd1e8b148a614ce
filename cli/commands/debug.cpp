// `raftctl debug` inspects a member or its files. This file implements `debug dump`.
#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "proto/errors.h"

namespace raftd::cli {

void add_debug_metrics(Command& debug);
void add_debug_bundle(Command& debug);
void add_debug_wal(Command& debug);

namespace {

struct DebugDumpOptions {
    std::string node;
};

Result<Report> debug_dump(const Context& context, const DebugDumpOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY(address, find_client_address(context, cluster, options.node));

    pb::Request request;
    request.mutable_dump();
    MemberResponse reply =
        std::move(query_each({address}, request, context.timeout, known_cluster_id(cluster)).front());
    if (is_interrupted()) return interrupted_error();

    if (!reply.response) {
        record_member_attempts({{address, reply.failure}});
        return denial_or(error(Errc::unreachable, fmt::format("{} ({}): {}", options.node, address, reply.failure),
                               "raftctl status"));
    }
    if (!reply.response->has_dump())
        return denial_or(wrap_error(raftd::decode_error(reply.response->error()), Errc::failed,
                                    options.node + ": " + reply.response->error().message()));

    const std::string& text = reply.response->dump().text();
    return Report(Json::object().add("node", options.node).add("dump", text))
        .text(text.ends_with("\n") ? text : text + "\n");
}

}  // namespace

void add_debug(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "debug",
                                               .arguments = "metrics|bundle|dump|wal",
                                               .group = "diagnostics",
                                               .summary = "inspect a member or its files",
                                               .examples = "raftctl debug metrics\nraftctl debug bundle"});
    add_debug_metrics(command);
    add_debug_bundle(command);
    Command& dump = command.add_subcommand({.name = "dump",
                                            .summary = "print a running member's internal state",
                                            .examples = "raftctl debug dump n1\nraftctl debug dump n2 -o json"});
    dump.add_string("MEMBER", dump.set_handler(debug_dump).node, "member name").required();
    add_debug_wal(command);
}

}  // namespace raftd::cli
