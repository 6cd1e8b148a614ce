// `raftctl debug` inspects a member or its files. This file implements `debug dump`.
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
    pb::Request request;
    request.mutable_dump();
    TRY(response, query_named_member(context, cluster, options.node, request));
    if (!response.has_dump())
        return denial_or(wrap_error(raftd::decode_error(response.error()), Errc::failed,
                                    options.node + ": " + response.error().message()));

    const std::string& text = response.dump().text();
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
