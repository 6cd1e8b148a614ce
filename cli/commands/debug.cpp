// `raftctl debug` inspects a member or its files. This file implements `debug dump` and `debug wal`.
#include <filesystem>

#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/local/discover.h"
#include "cli/local/local_member.h"
#include "proto/errors.h"
#include "wal/dump.h"
#include "wal/format.h"

namespace raftd::cli {

void add_debug_metrics(Command& debug);
void add_debug_bundle(Command& debug);

namespace {

struct DebugDumpOptions {
    std::string node;
};

struct DebugWalOptions {
    std::string file;
};

/// Returns the segment files at `path`, in log order. `path` is a segment file, a wal/ directory or a data
/// directory.
Result<std::vector<std::string>> list_segment_files(io::Files& files, std::string path) {
    std::error_code ec;
    if (!std::filesystem::is_directory(path, ec)) {
        TRY(file, follow_argument(path));
        return std::vector<std::string>{file};
    }
    while (path.size() > 1 && path.ends_with('/')) path.pop_back();
    if (std::filesystem::is_directory(path + "/wal", ec)) path += "/wal";
    std::vector<std::string> paths;
    int err = 0;
    for (const std::string& name : files.list(path, err))
        if (wal::parse_segment_name(name)) paths.push_back(path + "/" + name);
    if (paths.empty())
        return error(Errc::not_found, "no segment files found in " + path, "raftctl debug wal MEMBER/data");
    return paths;
}

Result<ExitCode> debug_wal(const Context& context, const DebugWalOptions& options) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    wal::DumpFormat form = context.output == Output::text ? wal::DumpFormat::text : wal::DumpFormat::jsonl;
    if (context.output == Output::json)
        return error(Errc::bad_input, "-o json is not supported because a segment is printed as a stream",
                     "raftctl debug wal FILE -o jsonl");
    TRY(resolved, resolve_data_path(context, options.file));
    TRY(paths, list_segment_files(files, resolve_data_dir(resolved)));
    uint64_t corruptions = 0;
    for (const std::string& path : paths) {
        TRY(dumped, wal::dump_segment(files, path, form));
        write_stdout(dumped.text);
        corruptions += dumped.corruption_count;
    }
    if (corruptions == 0) return finish_output(ExitCode::success);
    return finish_output(fail(context, error(Errc::damaged, fmt::format("{}: {} found", options.file,
                                                                        format_count(corruptions, "corruption")))));
}

Result<ExitCode> debug_dump(const Context& context, const DebugDumpOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY(address, find_client_address(context, cluster, options.node));
    pb::Request request;
    request.mutable_dump();
    MemberResponse reply =
        std::move(query_each({address}, request, context.timeout, known_cluster_id(cluster)).front());
    if (is_interrupted()) return ExitCode::interrupted;
    if (!reply.response)
        return fail(context,
                    denial_or(error(Errc::unreachable, fmt::format("{} ({}): {}", options.node, address, reply.failure),
                                    "raftctl status")),
                    {{address, reply.failure}});
    if (!reply.response->has_dump())
        return denial_or(wrap_error(raftd::decode_error(reply.response->error()), Errc::failed,
                                    options.node + ": " + reply.response->error().message()));
    std::string text = reply.response->dump().text();
    print_result(context, Json::object().add("node", options.node).add("dump", text),
                 [&] { write_text(text + (text.ends_with("\n") ? "" : "\n")); });
    return finish_output(ExitCode::success);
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
    Command& wal = command.add_subcommand({.name = "wal",
                                           .summary = "list a log segment's groups and entries, and report corruption",
                                           .examples = "raftctl debug wal n1/data/wal/0000000000000001.wal\n"
                                                       "raftctl debug wal FILE -o jsonl",
                                           .is_local = true});
    wal.add_string("FILE", wal.set_handler(debug_wal).file,
                   "a segment file, or a member name or data directory to list all of its segments")
        .required();
}

}  // namespace raftd::cli
