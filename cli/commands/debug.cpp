// `raftctl debug`: looks inside a member or its files.
#include <filesystem>

#include "cli/cluster/ask.h"
#include "cli/cluster/discover.h"
#include "cli/cluster/local.h"
#include "cli/cluster/view.h"
#include "cli/files/files.h"
#include "cli/text/flags.h"
#include "proto/errors.h"
#include "wal/dump.h"
#include "wal/format.h"

namespace raftd::cli {

void add_debug_metrics(Command& debug);
void add_debug_bundle(Command& debug);
void add_debug_state(Command& debug);

namespace {

struct DebugDumpOptions {
    std::string node;
};

struct DebugWalOptions {
    std::string file;
};

/// A segment, or all of a log in their order: of wal/ or of the data directory that it lies in.
Result<std::vector<std::string>> segments_of(io::Files& files, std::string path) {
    std::error_code fault;
    if (!std::filesystem::is_directory(path, fault)) return std::vector<std::string>{path};
    while (path.size() > 1 && path.ends_with('/')) path.pop_back();
    if (std::filesystem::is_directory(path + "/wal", fault)) path += "/wal";
    std::vector<std::string> paths;
    int failed = 0;
    for (const std::string& name : files.list(path, failed))
        if (wal::segment_id_of(name)) paths.push_back(path + "/" + name);
    if (paths.empty())
        return error(Errc::not_found, path + " holds no segment", "raftctl debug wal NODE/data");
    return paths;
}

Exit debug_wal(const Context& context, const DebugWalOptions& options) {
    io::asio::FileTable table;
    OwnersFiles files(table);
    wal::DumpForm form = context.output == Output::text ? wal::DumpForm::text : wal::DumpForm::jsonl;
    if (context.output == Output::json)
        return fail(context,
                    error(Errc::bad_input, "a segment is printed as a stream, not as one JSON document",
                          "raftctl debug wal FILE -o jsonl"));
    const auto resolved = resolve_data_path(context, options.file);
    if (!resolved) return fail(context, resolved.error());
    auto paths = segments_of(files, data_dir_of(*resolved));
    if (!paths) return fail(context, paths.error());
    uint64_t damages = 0;
    for (const std::string& path : *paths) {
        auto dumped = wal::dump_segment(files, path, form);
        if (!dumped) return fail(context, dumped.error());
        write_out(dumped->text);
        damages += dumped->damages;
    }
    if (damages == 0) return finish_output(context, Exit::done);
    return finish_output(
        context,
        fail(context, error(Errc::damaged, options.file + ": " + counted(damages, "damage") + " found")));
}

Exit debug_dump(const Context& context, const DebugDumpOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    auto address = address_of(context, *found, options.node);
    if (!address) return fail(context, address.error());
    pb::Request request;
    request.mutable_dump();
    MemberAnswer answer = std::move(ask_each({*address}, request, context.timeout).front());
    if (interrupted()) return Exit::interrupted;
    if (!answer.answer)
        return fail(
            context,
            or_denial(error(Errc::unreachable, options.node + " (" + *address + "): " + answer.failure,
                            "raftctl status")),
            {{*address, answer.failure}});
    if (!answer.answer->has_dump())
        return fail(context, or_denial(wrap_error(raftd::error_of(answer.answer->error()), Errc::failed,
                                                  options.node + ": " + answer.answer->error().what())));
    std::string text = answer.answer->dump().text();
    if (context.output == Output::text)
        write_text(text + (text.ends_with("\n") ? "" : "\n"));
    else
        print_json(Json::object().add("node", options.node).add("dump", text));
    return finish_output(context, Exit::done);
}

}  // namespace

void add_debug(Command& raftctl) {
    Command& command = raftctl.add({.name = "debug",
                                    .arguments = "metrics|bundle|dump|wal|state",
                                    .group = "diagnostics",
                                    .summary = "look inside a member or its files",
                                    .examples = "raftctl debug metrics\nraftctl debug bundle"});
    add_debug_metrics(command);
    add_debug_bundle(command);
    Command& dump = command.add({.name = "dump",
                                 .summary = "print a running member's internal state",
                                 .examples = "raftctl debug dump n1\nraftctl debug dump n2 -o json"});
    dump.text("NODE", dump.runs(debug_dump).node, "member").required();
    Command& wal = command.add({.name = "wal",
                                .summary = "list the groups and entries of a log segment, and any damage",
                                .examples = "raftctl debug wal n1/data/wal/0000000000000001.wal\n"
                                            "raftctl debug wal FILE -o jsonl"});
    wal.text("FILE", wal.runs(debug_wal).file,
             "a segment file, or a member name or data directory for all segments")
        .required();
    add_debug_state(command);
}

}  // namespace raftd::cli
